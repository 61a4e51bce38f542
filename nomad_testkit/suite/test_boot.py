"""One more client boots from the AMI's own disk in a virtual machine: firmware, GRUB, kernel and initramfs.

    pytest --pyargs nomad_testkit.suite -m boot --nomad-infrastructure my-cluster --nomad-ami ami-0abc

Without KVM, QEMU emulates a processor, and this takes minutes. These tests are collected only if -m mentions `boot`, or
if this module is an argument. What a test passes to `require_none` can be waived.
"""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from nomad_testkit import Cluster, Settings, substitutions
from nomad_testkit.amis.inspection.defects import BOOT_RULES, Defect, finds, require_none
from nomad_testkit.plugin.session import Excused
from nomad_testkit.scenarios.boot import NOT_BOOTED
from nomad_testkit.scenarios.boot.client import NotBooted, NoVirtualMachines, VirtualClient, virtual_client

pytestmark = [pytest.mark.boot, pytest.mark.nomad_needs("embedded", "nomad", "shell")]


@contextmanager
def skipped_if_not_booted() -> Iterator[None]:
    try:
        yield
    except NotBooted as why:
        substitutions.record([f"{NOT_BOOTED}: {why}"])
        if isinstance(why, NoVirtualMachines):
            raise Excused(f"{NOT_BOOTED}: {why}") from None
        pytest.skip(f"{NOT_BOOTED}: {why}")


@pytest.fixture(scope="module")
def launched(nomad_cluster: Cluster, nomad_settings: Settings, pytestconfig: pytest.Config) -> Iterator[VirtualClient]:
    """The virtual machine, which may not have booted yet."""
    if not nomad_cluster.has("embedded", "nomad", "shell"):
        pytest.skip("needs the embedded target, Nomad and SSH")
    # A night chooses this suite itself only for KVM.
    is_asked_for = nomad_settings.boot or "boot" not in pytestconfig.getoption("nomad_may_skip")
    with (
        skipped_if_not_booted(),
        virtual_client(nomad_cluster, nomad_settings.artifacts, may_emulate=is_asked_for) as client,
    ):
        yield client


@pytest.fixture(scope="module")
def joined(launched: VirtualClient, nomad_settings: Settings) -> VirtualClient:
    """The virtual machine as a client of the cluster."""
    if launched.has_failed:
        raise Excused("the virtual machine has not joined")  # the first test reports that
    if not launched.has_joined:  # the first test was not selected
        with skipped_if_not_booted():
            launched.await_join(nomad_settings.timeout)
    return launched


def test_it_boots_and_joins(launched: VirtualClient, nomad_settings: Settings) -> None:
    with skipped_if_not_booted():
        launched.await_join(nomad_settings.timeout)


@finds(*BOOT_RULES)
def test_its_settings_are_in_effect(joined: VirtualClient) -> None:
    """It comes before the jobs, whose networks load modules and change sysctls."""
    require_none(joined.findings())


def test_it_runs_jobs(joined: VirtualClient) -> None:
    with skipped_if_not_booted():
        joined.run_jobs()


@finds(*(rule for rule in BOOT_RULES if rule != "boot-kernel"))
def test_it_survives_a_reboot(joined: VirtualClient, nomad_settings: Settings) -> None:
    with skipped_if_not_booted():
        joined.reboot(nomad_settings.timeout)
    require_none(Defect(one.rule, f"after a reboot: {one.found}", one.subject) for one in joined.findings())
