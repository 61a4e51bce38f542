"""One fault: something that is done to hosts for the time of a `with` block."""

import logging
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import FaultError, TestkitError, UsageError, did_you_mean
from nomad_testkit.events import FaultEvent, StepEvent, emit, under_way
from nomad_testkit.faults.repairs import Repairs, describe_failure, raise_left
from nomad_testkit.targets.aws.errors import AWS_ERRORS

logger = logging.getLogger(__name__)


@dataclass(eq=False)
class Fault:
    """One fault for one `with` block, which undoes it in reverse order and proves that it is undone.

    Raises FaultError if it cannot be made, after undoing what was made, or cannot be undone. An error of the block is
    never hidden: it gets a note instead.

    >>> with nomad_faults.freeze("consul", host) as fault:  # doctest: +SKIP
    ...     fault.seconds
    0.4
    """

    what: str
    """What is done, such as ``kill nomad on i-0a1b``."""
    _make: Callable[[Repairs], None]
    """Makes the fault, and adds each repair before what it undoes."""
    repairs: Repairs = field(default_factory=lambda: Repairs(of_fault=True))
    run_id: str = ""
    """The run of the cluster."""
    _began: float | None = None
    _step: ExitStack = field(default_factory=ExitStack, init=False, repr=False)

    @property
    def seconds(self) -> float:
        """Seconds since the fault was made. Raises UsageError before its block."""
        if self._began is None:
            raise UsageError(f"the fault has not begun: {self.what}; use it by `with`")
        return time.monotonic() - self._began

    def __enter__(self) -> Fault:
        if self._began is not None:
            raise UsageError(f"the fault was used already: {self.what}; make a new one for each `with`")
        self._began = time.monotonic()
        logger.info("fault: %s", self.what)
        self._step.enter_context(under_way(StepEvent(self.run_id, self.what, time.time(), time.time(), fault=True)))
        try:
            self._make(self.repairs)
        except BaseException as error:
            with self._step:
                raise_left(self.repairs.run(), error)
            if isinstance(error, (TestkitError, *AWS_ERRORS)) and not isinstance(error, (FaultError, UsageError)):
                failed = FaultError(f"could not {self.what}: {describe_failure(error)}")
                for note in getattr(error, "__notes__", ()):
                    failed.add_note(note)
                raise failed from error
            raise
        self._began = time.monotonic()
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        ended, seconds = time.time(), self.seconds
        with self._step:
            left = self.repairs.run()
            emit(FaultEvent(self.run_id, self.what, ended - seconds, ended, self.seconds - seconds, tuple(left)))
        logger.info("%s: %s", "not undone" if left else "undone", self.what)
        raise_left(left, error)


def checked_hosts(cluster: Cluster, wanted: Sequence[Host]) -> list[Host]:
    """Return the hosts without duplicates.

    Raises UsageError if there are none, or one is not of the cluster, or if nobody may disturb or log in to them.
    """
    cluster.require_faults_allowed()
    hosts: Sequence[object] = wanted
    if not hosts:
        raise UsageError(f"expected a host for the fault, found none; {cluster.run_id} has {_names(cluster.hosts)}")
    known = {host.instance_id: host for host in cluster.hosts}
    for given in hosts:
        if not isinstance(given, Host):
            names = [*known, *(host.private_ip for host in cluster.hosts)]
            several = "; give several hosts one by one, by *hosts" if isinstance(given, (list, tuple)) else ""
            raise UsageError(
                f"expected a Host of cluster {cluster.run_id}, found {given!r}{several}{did_you_mean(given, names)}; "
                f"its hosts are {_names(cluster.hosts)}"
            )
    strange = [host for host in wanted if host.instance_id not in known]
    if strange:
        raise UsageError(
            f"{_names(strange)}: not of cluster {cluster.run_id}, whose hosts are {_names(cluster.hosts)}; "
            "nothing was done to any of them"
        )
    if blind := [host for host in wanted if not host.has_ssh]:
        raise UsageError(
            f"expected hosts to log in to, found {_names(blind)} without SSH; `nomad-testkit connect --ssh` uses yours"
        )
    return list(dict.fromkeys(known[host.instance_id] for host in wanted))


def _names(hosts: Sequence[Host]) -> str:
    return ", ".join(f"{host} in {host.instance.group}" for host in hosts) or "none"


def listed(hosts: Sequence[Host]) -> str:
    """List the instance ids of hosts."""
    return ", ".join(host.instance_id for host in hosts)
