"""One more client of a cluster, which boots its AMI's own kernel in a virtual machine."""

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from nomad_testkit import setup, substitutions
from nomad_testkit.agents.agent import healthy_drivers
from nomad_testkit.amis.inspection.defects import Defect
from nomad_testkit.checks import Verdict
from nomad_testkit.checks.host_state import node_of
from nomad_testkit.checks.probe_tasks import STARTS
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.steps import step
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.qemu import accelerator
from nomad_testkit.ec2.machines.qemu.image import BootFacts
from nomad_testkit.errors import (
    BrokenError,
    Cause,
    CheckFailed,
    DeployError,
    NothingLookedAt,
    TestkitError,
    WaitTimeout,
    headline,
)
from nomad_testkit.files.private import private_folder, write_private
from nomad_testkit.jobs.probes import driver_states
from nomad_testkit.operations.joining import DRIVER_MISSING, Joining, seconds_to_boot
from nomad_testkit.redaction import redact
from nomad_testkit.scenarios.boot import NO_KVM, NOT_BOOTED, in_effect
from nomad_testkit.scenarios.boot.console import STOPPED
from nomad_testkit.scenarios.boot.excuses import excuse
from nomad_testkit.scenarios.boot.jobs import run_jobs
from nomad_testkit.scenarios.boot.launch import virtual_twin
from nomad_testkit.scenarios.boot.observation import Observation, observe
from nomad_testkit.scenarios.boot.progress import NO_ADDRESS, BootProgress
from nomad_testkit.scenarios.reboot.coming_back import expected_of, failure_of
from nomad_testkit.scenarios.reboot.hosts import client_groups, remove_nodes
from nomad_testkit.targets.base import as_target, find_instances
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

_LEAST_SECONDS = 300.0
"""For a boot with KVM. The search for a culprit shortens the timeout to what containers need."""
_FINGERPRINT_SECONDS = 40.0
"""Nomad looks for a driver's software every 30 s."""
_INTERVAL = 1.0


class NotBooted(TestkitError):
    """No virtual machine can show whether the AMI boots; that says nothing about the AMI."""


class NoVirtualMachines(NotBooted):
    """This machine is missing KVM or QEMU."""


@contextmanager
def virtual_client(cluster: Cluster, artifacts: Path, *, may_emulate: bool) -> Iterator[VirtualClient]:
    """Launch the client, and remove it afterwards. Raises NotBooted, DeployError and AWS_ERRORS."""
    ec2 = cast(EmbeddedTarget, cluster.target).ec2
    model, facts = _choose_model(cluster, ec2)
    _install_qemu(is_required=may_emulate)
    has_kvm = accelerator.kvm_works()
    if not (has_kvm or may_emulate):
        raise NoVirtualMachines(NO_KVM)
    drivers = healthy_drivers(once_started(lambda: node_of(cluster, model)))
    slowness = 1.0 if has_kvm else accelerator.EMULATED_SLOWNESS
    client = None
    try:
        with virtual_twin(cluster, model) as instance_id:
            progress = BootProgress(ec2, instance_id, kernel=facts.started, ssh_port=model.ssh.port)
            evidence = artifacts / cluster.run_id / f"console-{instance_id}.log"
            client = VirtualClient(cluster, progress, facts, tuple(drivers), slowness, evidence)
            yield client
    finally:
        if client is not None and client.host is not None:
            remove_nodes(cluster, client.host.known_agents)
        if cluster.save is not None:
            cluster.save(cluster)


def _install_qemu(*, is_required: bool) -> None:
    try:
        setup.install_programs(*accelerator.PROGRAMS)
    except TestkitError as error:
        if is_required:
            raise
        # Nobody has asked for the boot, and this says nothing about the AMI.
        raise NoVirtualMachines(f"QEMU could not be installed: {headline(error)}") from None


def _choose_model(cluster: Cluster, ec2: EmbeddedEc2) -> tuple[Host, BootFacts]:
    """Return the first client whose AMI can be booted, and state which other AMIs are not."""
    clients = {hosts[-1].instance.image_id: hosts[-1] for hosts in client_groups(cluster).values()}
    if not clients:
        raise NotBooted("the cluster has no eligible client that is no server")
    facts = {ami: ec2.boot_facts(ami) for ami in clients}
    chosen = next((ami for ami in clients if not facts[ami].obstacle), None)
    if chosen is None:
        raise NotBooted("; ".join(dict.fromkeys(one.obstacle for one in facts.values())))
    if others := sorted({host.instance.group for host in cluster.hosts if host.instance.image_id != chosen}):
        substitutions.record([f"{NOT_BOOTED} for {', '.join(others)}: only the AMI of one client is"])
    return clients[chosen], facts[chosen]


@dataclass
class VirtualClient:
    """Its methods raise CheckFailed, with the causes that the host shows, and NotBooted."""

    cluster: Cluster
    progress: BootProgress
    facts: BootFacts
    drivers: tuple[str, ...]
    """The healthy ones of a container with the same AMI."""
    slowness: float
    evidence: Path
    """Gets its console after a failure."""
    host: Host | None = None
    """Known once its instance runs."""
    has_joined: bool = False
    has_failed: bool = False
    """Whether the wait for its join has ended without one."""
    _driver_wait: Deadline | None = None

    def await_join(self, within: float) -> None:
        """Wait until it has booted, and is a ready client with all drivers."""
        seconds = self.slowness * max(within, _LEAST_SECONDS, seconds_to_boot(self.cluster.timeline))
        self.has_failed = True
        with (
            step(self.cluster, f"boot {self.progress.instance_id} in a virtual machine"),
            self._explained("did not boot and join"),
            closing(Joining(self.cluster, Deadline.after(seconds), self.drivers, slowness=self.slowness)) as joining,
        ):
            joining.wait("a virtual machine to join", lambda: self._joined(joining), interval=_INTERVAL)
        self.has_joined, self.has_failed = True, False
        self._state_limits()

    def _joined(self, joining: Joining) -> Verdict:
        booted = self._booted()
        if isinstance(booted, Broken) or self.host is None or not (joining.hosts or self.progress.has_sshd):
            return booted
        # Before the boot is over: its user data may wait for what `joining` delivers.
        if not joining.hosts:
            joining.add(self.host)
        verdict = joining.verdict()
        if isinstance(booted, Pending) and not isinstance(verdict, Broken):
            return booted
        if isinstance(verdict, Pending) and any(cause.kind == DRIVER_MISSING for cause in verdict.causes):
            self._driver_wait = self._driver_wait or Deadline.after(self.slowness * _FINGERPRINT_SECONDS)
            if self._driver_wait.passed:
                lacking = [cause.subject for cause in verdict.causes]
                states = driver_states(once_started(lambda: node_of(self.cluster, joining.hosts[0])), lacking)
                return Broken(f"unlike a container of its AMI, it {states}", verdict.causes)
        return verdict

    def _booted(self) -> Verdict:
        """Return Ok once systemd has tried all units, and sshd listens."""
        name = self.progress.instance_id
        facts = find_instances(as_target(self.cluster.target).client("ec2"), ids=[name])[name]
        state = facts["State"]["Name"]
        if (broken := self.progress.look(facts.get("PrivateIpAddress", ""))) is not None:
            return broken
        if state == "pending":
            return Pending("its disk is being made")
        if state != "running":
            why = facts.get("StateReason", {}).get("Message", "")
            return Broken(f"it is {state}: {why}", Cause("host-ended"))
        if self.host is None:
            self.cluster.refresh()
            self.host = next(host for host in self.cluster.hosts if host.instance_id == name)
        if not self.progress.is_over:
            return Pending(f"its boot is not over; the console ends with: {self.progress.last_line()}")
        if not self.progress.has_sshd:
            return Pending("its boot is over, but it has no address or no sshd yet")
        return Ok("it has booted")

    def findings(self) -> list[Defect]:
        """List what the AMI configures and is not in effect."""
        seen = observe(self.progress.run)
        found = [*self._findings(seen), *in_effect.root_size(seen)]
        if self.progress.boots == 1:  # user data may have installed another kernel before a further boot
            found += in_effect.kernel(seen, self.facts)
        untested = [one.found for one in found if one.rule == in_effect.NOT_TESTED]
        substitutions.record(f"not tested in the virtual machine: {what}" for what in untested)
        wrong = [one for one in found if one.rule != in_effect.NOT_TESTED]
        if wrong:
            self.keep_console()
        return wrong

    def _findings(self, seen: Observation) -> list[Defect]:
        return in_effect.findings(seen, needs_ena=self.progress.machine["nitro"])

    def run_jobs(self) -> None:
        """Require that a task of each driver runs, and that one in each kind of network answers."""
        with self._explained("cannot run jobs"):
            run_jobs(self.cluster, self._joined_host(), self.drivers, within=self.slowness * STARTS)

    def reboot(self, within: float) -> None:
        """Reboot it, and require that it is what it was before."""
        cluster, host, before = self.cluster, self._joined_host(), self.progress.boots
        expected, seconds = expected_of(cluster, host), self.slowness * max(within, _LEAST_SECONDS)

        def probe() -> Verdict:
            booted = self._booted()
            if self.progress.boots == before and isinstance(booted, Ok):
                return Pending("it shuts down")
            return booted

        with step(cluster, f"reboot {host}", host), self._explained("did not come back from a reboot"):
            as_target(cluster.target).client("ec2").reboot_instances(InstanceIds=[host.instance_id])
            wait_until("its next boot", probe, deadline=Deadline.after(seconds), interval=_INTERVAL)
            if (failure := failure_of(cluster, host, expected, seconds)) is not None:
                raise CheckFailed(failure.reason).with_causes(failure.causes)

    def _joined_host(self) -> Host:
        assert self.host is not None
        return self.host

    @contextmanager
    def _explained(self, what: str) -> Iterator[None]:
        """Add to a failure what the host has to say about it, and keep the console."""
        try:
            yield
        except (BrokenError, WaitTimeout, CheckFailed, DeployError) as error:
            if isinstance(error, NothingLookedAt):
                raise
            seen = self._last_look()
            if why := self._excuse(seen, error.causes):
                raise NotBooted(why) from None
            reason = error.seen if isinstance(error, BrokenError | WaitTimeout) else str(error)
            lines = reason.splitlines()
            if seen:
                lines = self._with_explanations(lines, seen, error.causes)
            lines[0] = f"{self.host or self.progress.instance_id} {what} as a virtual machine: {lines[0]}"
            lines += [f"perhaps related: {one}" for one in self.progress.machine["unsupported"]]
            lines.append(f"its whole console: {self.keep_console()}")
            raise CheckFailed(redact("\n".join(lines))).with_causes(error.causes) from None

    def _last_look(self) -> Observation | None:
        try:
            return observe(self.progress.run)
        except TestkitError:  # it has not reached its root
            return None

    def _excuse(self, seen: Observation | None, causes: Sequence[Cause]) -> str:
        # A missing device explains nothing before the root is mounted, and a host that has joined does not need it.
        if seen is None or self.has_joined:
            return ""
        machine = self.progress.machine
        return excuse(seen, causes, machine["unsupported"], needs_ena=machine["nitro"])

    def _with_explanations(self, lines: list[str], seen: Observation, causes: Sequence[Cause]) -> list[str]:
        found = [one.found for one in self._findings(seen) if one.rule != in_effect.NOT_TESTED]
        kinds = {cause.kind for cause in causes}
        if STOPPED in kinds and found:  # the console also has errors that the boot would have survived
            return [found[0], *lines, *found[1:]]
        if NO_ADDRESS in kinds and seen.lines("network"):
            files = ", ".join(seen.lines("network"))
            found.insert(0, f"these name a MAC address or turn the configuration off: {files}")
        if awaited := in_effect.awaited(seen):
            found.append(f"its boot waits for {', '.join(awaited)}")
        return [*lines, *found]

    def keep_console(self) -> Path:
        """Write the whole console to the evidence, and return the file."""
        private_folder(self.evidence.parent)
        write_private(self.evidence, redact(self.progress.evidence()))
        return self.evidence

    def _state_limits(self) -> None:
        machine = self.progress.machine
        lines = ["ENA and the Nitro controllers not tested: QEMU's virtio and NVMe stand in, and only ena is loaded"]
        if not machine["nitro"]:
            lines = ["Xen not tested: the virtual machine has a Nitro instance's devices, with the interface eth0"]
        if machine["has_volumes"]:
            lines.append("EBS's device names not tested: volumes get the names that the AMI's udev rules would give")
        if not machine["kvm"]:
            lines.append("systemd's time limits and address randomization not tested: emulation turns them off")
        substitutions.record([*lines, *(f"not tested in the virtual machine: {one}" for one in machine["unsupported"])])
