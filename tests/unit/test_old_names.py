"""Old names warn of themselves, where they are used, and are what their successors are."""

import subprocess
import sys
import warnings
from typing import Any, cast
from unittest.mock import Mock

import pytest

from nomad_testkit import Cluster, Example, old_names
from nomad_testkit.agents.clients.consul import ConsulClient
from nomad_testkit.agents.clients.nomad import NomadClient
from nomad_testkit.checks import Answer, HostRef
from nomad_testkit.cluster.needs import unmet
from nomad_testkit.faults.linearizability import Done, FaultStep
from nomad_testkit.jobs.job import Job
from nomad_testkit.provision.terraform.example import TerraformExample

HERE = HostRef("i-1", "172.31.0.4", "127.31.0.4")
DONE = Done(FaultStep("stop", 0, 1, 1), "stop consul", 1, 2, 3, 4)


def run(program: str, *options: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, *options, "-c", program], capture_output=True, text=True, check=False)


def test_a_moved_module_warns_where_it_is_imported() -> None:
    done = run("from nomad_testkit.linearizability.checker import get_checker\nprint(get_checker.__module__)")
    assert done.stdout == "nomad_testkit.faults.linearizability.checker\n"
    assert done.stderr.splitlines()[-1] == (
        "<string>:1: DeprecationWarning: nomad_testkit: nomad_testkit.linearizability.checker is deprecated, use "
        "nomad_testkit.faults.linearizability.checker"
    )


def test_whoever_makes_warnings_errors_can_let_old_names_pass() -> None:
    program = "from nomad_testkit.bundle import examples_dir"
    assert run(program, "-W", "error").returncode == 1
    assert run(program, "-W", "error", "-W", "ignore:nomad_testkit").returncode == 0
    assert run("import nomad_testkit.checks, nomad_testkit.plugin", "-W", "error").returncode == 0


@pytest.mark.parametrize("name", ["nomad_testkit.bundled", "nomad_testkit.clients.none", "nomad_testkit.bundle.none"])
def test_what_never_was_is_not_found(name: str) -> None:
    done = run(f"import {name}")
    assert f"ModuleNotFoundError: No module named '{name}'" in done.stderr


def test_every_old_name_has_a_successor() -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        for old in old_names.MODULES:
            __import__(f"nomad_testkit.{old}")
        for old in old_names.NAMES:
            module, _, name = f"nomad_testkit.{old}".rpartition(".")
            assert getattr(__import__(module, fromlist=["x"]), name) is not None


@pytest.mark.parametrize("need", ["reapply", "terraform"])
def test_the_need_that_was_named_after_terraform_still_works(need: str) -> None:
    assert [bool(unmet(Mock(example=kind), need)) for kind in (Example, TerraformExample)] == [True, False]


@pytest.mark.parametrize(
    ("use", "expected"),
    [
        (lambda: cast("Any", Answer)(place=HERE, value=3), Answer(HERE, 3)),
        (lambda: Answer(HERE, 3).place, HERE),
        (lambda: Cluster.obstacles(Mock(missing_rules=lambda: ["one"])), ["one"]),
        (lambda: Job(Mock(), {"ID": "web", "Datacenters": ["dc1"]}).datacenters, ("dc1",)),
        (lambda: Job(Mock(), {"ID": "web", "Datacenters": None}).datacenters, ()),
        (lambda: DONE.facts()["what"], "stop consul"),
        (lambda: ConsulClient.consistent_key(Mock(read_key=lambda *given: given), "k"), ("k", "consistent")),
        (lambda: NomadClient.regions(Mock(get=lambda path: [path])), ["/v1/regions"]),
        (lambda: NomadClient.allocation(Mock(get=lambda path: {"at": path}), "a"), {"at": "/v1/allocation/a"}),
    ],
)
def test_an_old_member_warns_and_works(use: Any, expected: object) -> None:
    with pytest.warns(DeprecationWarning, match=r"^nomad_testkit: .* is deprecated, use ") as told:
        assert use() == expected
    assert {one.filename for one in told} == {__file__}
