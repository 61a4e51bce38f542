"""Hunks, their mixes, and the search over them."""

from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.cases.configurations import write
from support.commits import commit_all, encrypt_in_git

from nomad_testkit.errors import ExampleError
from nomad_testkit.nightly.culprit import of_hunks
from nomad_testkit.nightly.culprit.hunks import Hunks, Side
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.of_hunks import HunkSearch
from nomad_testkit.nightly.culprit.symptom import Gate
from nomad_testkit.nightly.culprit.trials import Trials, Tried
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.settings import Settings
from nomad_testkit.wait import Deadline

AWS = "provider registry.opentofu.org/hashicorp/aws"


def hunks_of(folder: Path, old: Any, new: Any, versions: Any = ({}, {})) -> Hunks:
    sides = [
        Side(write(folder / name, **files), Inputs(".", versions=used))
        for name, files, used in zip("ab", (old, new), versions, strict=True)
    ]
    return Hunks(*sides)


def searched(hunks: Hunks, fails: Callable[[str], bool | None], failure: str = "") -> tuple[Investigation, int]:
    trials = Trials(Mock(), Mock(), [], 1, Deadline.after(600), Gate())
    keys = frozenset({("a", "")})

    def trial(what: str, directory: Path) -> Tried:
        result = fails("".join(file.read_text() for file in sorted(directory.iterdir())))
        return trials.note(Tried(what, {True: keys, False: keys - keys, None: None}[result], bool(result)))

    return HunkSearch(hunks, trials, Settings(), "").run(trial, keys, failure), len(trials.log)


def test_all_hunks_give_the_new_files_and_none_the_old(tmp_path: Path) -> None:
    old = {"main": "a = 1\r\nb = 2\r\nc = 3", "gone.sh": "a\n", "boot.sh": "a\nb\nc\n"}
    new = {"main": "z = 0\r\na = 1\r\nc = 4\r\n", "new.sh": "", "boot.sh": "if a; then\nb\nfi\nc\n"}
    hunks = hunks_of(tmp_path, old, new)
    assert [one.edits[0].path for one in hunks.every] == ["boot.sh", "gone.sh", "main.tf", "main.tf", "new.sh"]
    for name, chosen, side in (("all", hunks.every, hunks.new), ("none", [], hunks.old)):
        assert Side(hunks.write(chosen, tmp_path / name), Inputs(".")).files == side.files


@pytest.mark.parametrize(("failure", "most"), [("", 7), ("name13 differs", 3)])
def test_one_among_twenty(tmp_path: Path, failure: str, most: int) -> None:
    old, new = ("".join(f"# {number}\nname{number} = {value}\n" for number in range(20)) for value in (1, 2))
    found, trials = searched(
        hunks_of(tmp_path, {"main": old}, {"main": new}), lambda text: "name13 = 2" in text, failure
    )
    assert (found.culprits, found.details[1:]) == (("main.tf:28",), ("    - name13 = 1", "    + name13 = 2"))
    assert trials <= most
    assert found.describe()["locations"] == [
        {"culprit": "main.tf:28", "file": "main.tf", "line": 28, "failures": ["a"]}
    ]


def test_a_hunk_brings_the_declarations_that_it_needs(tmp_path: Path) -> None:
    hunks = hunks_of(tmp_path, {"main": "a = 1\n"}, {"main": "a = var.b\n", "variables": 'variable "b" {}\n'})
    found, _ = searched(hunks, lambda text: None if "var.b" in text and '"b"' not in text else "var.b" in text)
    assert found.culprits == ("main.tf:1",)


def test_a_mix_that_does_not_validate_decides_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hunks = hunks_of(tmp_path, {"main": "a = 1\n"}, {"main": "a = 2\n"})
    found, _ = searched(hunks, lambda text: "a = 2" in text or None)
    assert (found.culprits, found.suspects) == ((), ("main.tf:1",))
    monkeypatch.setattr(of_hunks, "validate_example", Mock(side_effect=ExampleError("no")))
    search = HunkSearch(hunks, Trials(Mock(), Mock(), [], 1, Deadline.after(600), Gate()), Settings(), "")
    assert search.old(search.validated(Mock())).result == "unresolved"


@pytest.mark.parametrize(("constraint", "culprit"), [(">= 5", AWS), (">= 6", "main.tf:3")])
def test_a_version_is_one_change(tmp_path: Path, constraint: str, culprit: str) -> None:
    main = 'terraform {\n  required_providers {\n    aws = { version = ">= 5" }\n  }\n}\n'
    hunks = hunks_of(
        tmp_path, {"main": main}, {"main": main.replace(">= 5", constraint)}, ({AWS: "5.1.0"}, {AWS: "6.2.0"})
    )
    found, _ = searched(hunks, lambda text: "6.2.0" in text)
    assert (found.changes, found.culprits) == (1, (culprit,))


def test_values_in_var_files_are_hidden(tmp_path: Path) -> None:
    old, new = ({"main": "", "a.auto.tfvars": f'db = "{word}"\n'} for word in ("marlin", "swordfish"))
    found, _ = searched(hunks_of(tmp_path, old, new), lambda text: "swordfish" in text)
    assert found.details[1:] == ("    - db = (hidden)", "    + db = (hidden)")


def test_an_item_is_hidden_although_its_option_is_on_an_unchanged_line(tmp_path: Path) -> None:
    old, new = (f'args = [\n  "-password",\n  "{word}",\n]\n' for word in ("Walrus42", "Walrus43"))
    hunks = hunks_of(tmp_path, {"main": old}, {"main": new})
    assert list(hunks.shown_lines(hunks.every[0].edits[0])) == ['-   "(hidden)",', '+   "(hidden)",']


def test_lines_that_git_has_only_encrypted_are_hidden(tmp_path: Path) -> None:
    hunks = hunks_of(tmp_path, *({"main": "", "boot.sh": f"echo {word}\n"} for word in ("marlin", "swordfish")))
    encrypt_in_git(hunks.new.top, "boot.sh")
    commit_all(hunks.new.top)
    found, _ = searched(hunks, lambda text: "swordfish" in text)
    assert found.details[1:] == ("    - (hidden)", "    + (hidden)")
