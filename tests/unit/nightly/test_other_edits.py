"""A review names each edited file that no other line accounts for."""

import subprocess
from pathlib import Path

import pytest

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import CONFIGURATION, THE_AMI
from nomad_testkit.files.git.edited_lines import edited_lines
from nomad_testkit.nightly.output.other_edits import is_accounted_for

TWO = 'resource "aws_vpc" "a" {\n  size = var.a\n}\n\nresource "aws_vpc" "b" {\n  size = var.b\n}\n'
ONLY_A = TWO.partition("\n\n")[0] + "\n"


def resource(address):
    return Difference(CONFIGURATION, f"resource {address}", "size", 1, 2, False)


def lines(*parts):
    return Difference(THE_AMI, "image files", "/etc/a", True, True, False, parts=parts)


DEFAULT = Difference(CONFIGURATION, "interface of the root module", "the default of the variable a", 1, 2, False)


@pytest.mark.parametrize(
    ("name", "old", "new", "differences", "is_accounted"),
    [
        ("limits.hcl", "max = 1\n", "max = 2\n", [resource("aws_vpc.a")], False),
        ("agent.hcl", "max = 1\n", "max = 2\n", [lines("- max = 1", "+ max = 2")], True),
        ("agent.hcl", "max = 1\n", "max = 2\nmin = 0\n", [lines("- max = 1", "+ max = 2")], False),
        ("boot.tftpl", "", "# why\nrun ${a}\nsync\n", [lines("+ run 7", "+ sync")], True),
        ("boot.tftpl", "", "# only a comment\n", [lines("+ sync")], False),
        ("main.tf", TWO, TWO.replace("var.b", "var.c"), [resource("module.m.aws_vpc.b[0]")], True),
        ("main.tf", TWO, TWO.replace("var.b", "var.c"), [resource("module.other.aws_vpc.b")], False),
        ("main.tf", TWO, TWO.replace("var.", "local."), [resource("module.m.aws_vpc.b")], False),
        ("main.tf", TWO, ONLY_A, [resource("module.m.aws_vpc.b")], True),
        ("main.tf", TWO, ONLY_A, [resource("module.m.aws_vpc.a")], False),
        ("main.tf", "", 'module "n" {\n  size = 2\n}\n', [resource("module.m.module.n.aws_vpc.a")], True),
        ("main.tf", "", 'variable "a" {\n  default = 2\n}\n', [DEFAULT], True),
        ("main.tf", "", "locals {\n  a = 2\n}\n", [DEFAULT, resource("module.m.aws_vpc.a")], False),
    ],
)
def test_a_file_is_accounted_for_by_its_lines_or_its_blocks(name, old, new, differences, is_accounted, tmp_path):
    Path(tmp_path, name).write_text(old)
    for command in ("init -q", "add .", "-c user.name=a -c user.email=a@example.com commit -qm a", "rev-parse HEAD"):
        commit = subprocess.check_output(["git", *command.split()], text=True, cwd=tmp_path)
    Path(tmp_path, name).write_text(new)
    edits = list(edited_lines(tmp_path, commit))
    assert is_accounted_for(tmp_path / name, edits, differences, ["module.m."]) == is_accounted
