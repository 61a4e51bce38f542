"""What the verdict says about simulations and about units that a container cannot run."""

from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit import substitutions
from nomad_testkit.cluster.container_units import excused_on, needs_a_machine
from nomad_testkit.cluster.simulated import Simulated
from nomad_testkit.errors import Ec2Error
from nomad_testkit.runs.tags import RUN_TAG


def target(hosts: dict[str, dict[str, list[str]]]) -> Any:
    """Return a cloud in which i-1 to i-3 belong to the run, i-4 and i-5 to none, and i-9 to another."""
    runs = {"i-1": "run", "i-2": "run", "i-3": "run", "i-4": "", "i-5": "", "i-9": "other"}
    listed = [{"InstanceId": name, "Tags": [{"Key": RUN_TAG, "Value": run}] * bool(run)} for name, run in runs.items()]
    pages = SimpleNamespace(paginate=lambda **_: [{"Reservations": [{"Instances": listed}]}])
    api = SimpleNamespace(get_paginator=lambda name: pages)
    return SimpleNamespace(ec2=SimpleNamespace(simulated=lambda: hosts), client=lambda service: api)


def simulated(source: Any, run_id: str) -> list[str]:
    printed: list[str] = []
    Simulated(source, printed.append).state(run_id)
    return printed


def test_each_kind_gets_one_line_for_the_runs_own_hosts() -> None:
    hosts = {
        "i-1": {"swap": ["/swapfile"], "sysctls": ["vm.b"]},
        "i-2": {"sysctls": ["vm.a", "vm.b"], "later": [f"{number:02}" for number in range(15)]},
        "i-9": {"sysctls": ["vm.other"]},
    }
    assert simulated(target(hosts), "run") == [
        "sysctls only simulated, not tested: vm.a, vm.b",
        "swap only simulated, not tested: /swapfile",
        "later only simulated: 00, 01, 02, 03, 04, 05, 06, 07, 08, 09, 10, 11 and 3 more",
    ]


def test_a_later_host_adds_only_what_is_new() -> None:
    hosts, printed = {"i-1": {"sysctls": ["vm.a"]}}, list[str]()
    watch = Simulated(target(hosts), printed.append)
    with substitutions.collected() as lines:
        watch.state("run")
        watch.state("run")
        hosts["i-3"] = {"sysctls": ["vm.a", "vm.b"]}
        watch.state("run")
    assert lines == printed == [f"sysctls only simulated, not tested: {name}" for name in ("vm.a", "vm.b")]


def test_a_new_host_without_tags_counts_as_packers() -> None:
    hosts, printed = {"i-4": {"swap": ["/earlier"]}}, list[str]()
    watch = Simulated(target(hosts), printed.append)
    hosts |= {"i-5": {"swap": ["/builder"]}, "i-9": {"swap": ["/other"]}}
    watch.state("run")
    assert printed == ["swap only simulated, not tested: /builder"]


def test_aws_and_a_lost_cloud_give_no_lines() -> None:
    def lost() -> None:
        raise Ec2Error("it has ended")

    sources: list[Any] = [SimpleNamespace(), SimpleNamespace(ec2=SimpleNamespace(simulated=lost))]
    assert [simulated(source, "run") for source in sources] == [[], []]


@pytest.mark.parametrize(
    "unit", ["snapshot.service", "audit-shipper.service", "ntp-check.service", "data.mount", "docker.service"]
)
def test_a_users_unit_with_a_similar_name_is_a_defect(unit: str) -> None:
    assert not needs_a_machine(unit)


@pytest.mark.parametrize(
    ("container", "excused"), [("systemd-nspawn\n", ["auditd.service", "boot-efi.mount"]), ("", [])]
)
def test_units_are_excused_only_in_a_container(container: str, excused: list[str]) -> None:
    host: Any = SimpleNamespace(run=lambda command, check: SimpleNamespace(stdout=container))
    with substitutions.collected() as lines:
        assert sorted(excused_on(host, ["mine.service", "boot-efi.mount", "auditd.service"])) == excused
    assert lines == [f"units that fail in a container, not tested: {', '.join(excused)}"] * bool(excused)
