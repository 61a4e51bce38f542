"""How faults are undone: by the process that made them or, if that was killed, by another one."""

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import FaultError, TestkitError
from nomad_testkit.faults.journal import FaultJournal
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error

logger = logging.getLogger(__name__)

UNDO: dict[str, Undo] = {}
"""Every way to undo a fault, by the name that journals have for it."""


class UndoOrder(IntEnum):
    """The order in which the faults of killed processes are undone: an undo may need what comes before it."""

    INSTANCE = 0
    """Only a running host can be repaired."""
    NETWORK = 1
    """An agent does not start while it is cut off."""
    HOST = 2
    CLUSTER = 3
    """Nomad needs its agents for this."""


@dataclass(frozen=True, slots=True)
class Undo:
    """One way to undo a fault, given only facts in JSON's types; it is idempotent."""

    name: str
    """Its name in journals. Do not change it: the faults of older versions could not be undone."""
    run: Callable[..., None]
    ssh: bool
    """Whether it uses SSH, and so has nothing to do on a terminated instance."""
    order: UndoOrder

    def __call__(self, cluster: Cluster, hosts: Sequence[Host], **facts: Any) -> None:
        """Undo the fault. Raises whatever prevents that."""
        try:
            self.run(cluster, hosts, **facts)
        except Exception:
            if not self.ssh or not all(is_terminated(cluster, host) for host in hosts):
                raise


def undoes(name: str, order: UndoOrder, *, ssh: bool = True) -> Callable[[Callable[..., None]], Undo]:
    """Register a function of a cluster, hosts and facts that undoes one kind of fault."""

    def register(run: Callable[..., None]) -> Undo:
        UNDO[name] = Undo(name, run, ssh, order)
        return UNDO[name]

    return register


Repair = tuple[str, Callable[[], None]]
"""What a step does, such as ``start nomad on i-0a1b``, and the function that does and proves it; it can be repeated."""


class Repairs:
    """The steps that undo a fault, the last one first; also a context manager that runs them at its end.

    A step is added before its part of the fault is made, which may have an effect even when it reports an error.
    The context manager raises FaultError if a step fails, or adds that as a note to the error of its block. It finishes
    the steps after one interrupt. After a second one it leaves them to `recover`, and lists them in a note.
    """

    def __init__(self, *, of_fault: bool = False) -> None:
        self._left: list[Repair] = []
        self._of_fault = of_fault
        self._recorded: dict[Callable[[], None], tuple[Cluster, str]] = {}
        """The cluster and the journal's key of each step that other processes know."""

    def __enter__(self) -> Repairs:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        self.finish(error)

    def is_done(self) -> bool:
        """Return whether no step is left."""
        return not self._left

    def finish(self, error: BaseException | None) -> None:
        """Run every step at the end of a block, which has raised `error`. Raises FaultError and KeyboardInterrupt."""
        if isinstance(error, KeyboardInterrupt) and self._left:
            logger.warning("interrupted; undoing this first, unless you interrupt again: %s", self._listed("; "))
        try:
            raise_left(self.run(), error)
        except KeyboardInterrupt as interrupt:
            if isinstance(error, KeyboardInterrupt):
                self._abandon(interrupt)
            else:
                self.finish(interrupt)
            raise

    def _listed(self, separator: str) -> str:
        return separator.join(what for what, _ in reversed(self._left))

    def _abandon(self, interrupt: KeyboardInterrupt) -> None:
        self._left = [(what, run) for what, run in self._left if run in self._recorded]
        if not self._left:
            return
        recorded = [self._recorded[run] for _, run in self._left]
        cluster, steps = recorded[0][0], self._listed("\n- ")
        FaultJournal.of(cluster).abandon([key for _, key in recorded])
        note = (
            f"interrupted again; this is left to do in {cluster.run_id}:\n- {steps}\n"
            f"unless the cluster is destroyed, `nomad-testkit check --name {cluster.run_id}` does it"
        )
        self._left = []
        logger.warning("%s", note)
        interrupt.add_note(note)

    def plan(
        self,
        what: str,
        undo: Undo,
        cluster: Cluster,
        hosts: Sequence[Host],
        *,
        instead: Callable[[], None] | None = None,
        **facts: Any,
    ) -> None:
        """Add a step, and record it in the run's folder for other processes.

        This process runs `instead` if given, which may know more than the recorded facts. Raises FaultError or
        TestkitError if the folder cannot be written.
        """
        cluster.changes.before_change()
        journal = FaultJournal.of(cluster)
        key = journal.record(undo.name, what, [host.instance_id for host in hosts], facts)
        end = cluster.changes.fault() if self._of_fault else lambda: None

        def run() -> None:
            try:
                if instead is None:
                    undo(cluster, hosts, **facts)
                else:
                    instead()
            finally:
                cluster.changes.touch(hosts)
                end()
            journal.undone(key)

        self._recorded[run] = (cluster, key)
        self.add(what, run)

    def add(self, what: str, run: Callable[[], None]) -> None:
        """Add a step that only this process knows."""
        self._left.append((what, run))

    def run(self) -> list[str]:
        """Run every step, and return which ones failed and why; those are kept for the next call."""
        failed: list[Repair] = []
        why: list[str] = []
        while self._left:
            what, run = self._left.pop()
            try:
                run()
            except Exception as error:  # the other steps run all the same
                failed.insert(0, (what, run))
                why.append(f"{what}: {describe_failure(error)}")
            except BaseException:
                self._left += [(what, run), *failed]  # interrupted
                raise
        self._left = failed
        return why


def raise_left(left: Sequence[str], during: BaseException | None = None) -> None:
    """Raise FaultError for steps that failed, or note them on the error that is being raised."""
    if not left:
        return
    failure = FaultError("faults could not be undone:" + "".join(f"\n- {fault}" for fault in left))
    if during is None:
        raise failure
    during.add_note(f"then {failure}")


def describe_failure(error: Exception) -> str:
    """Describe an error, with its type if it is an unexpected one."""
    if isinstance(error, AWS_ERRORS):
        return describe_error(error)
    return str(error) if isinstance(error, (TestkitError, OSError)) else f"{type(error).__name__}: {error}"


def is_terminated(cluster: Cluster, host: Host) -> bool:
    """Return whether a host's instance is terminated, which leaves nothing to undo on it (DescribeInstances)."""
    if not cluster.has("ec2"):
        return False
    alive = ("pending", "running", "stopping", "stopped")
    states = {instance.instance_id: instance.state for instance in cluster.target.instances(cluster.run_id)}
    return states.get(host.instance_id) not in alive
