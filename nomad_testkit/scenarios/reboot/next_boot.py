"""Require that services run with the same arguments and environment after a reboot as before it."""

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from weakref import WeakKeyDictionary

from nomad_testkit.checks.retries import settled
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import HostError
from nomad_testkit.results.result import DEFECT, FAILED, Result
from nomad_testkit.scenarios.reboot.changed_starts import Change, changes, is_starting
from nomad_testkit.scenarios.reboot.coming_back import not_tried
from nomad_testkit.scenarios.reboot.starts import Starts, read_starts
from nomad_testkit.wait import Deadline, Pending

_GRACE = 5.0
"""Seconds for a wrapper to start its daemon, or for a script of the boot to restart it."""
_REMEDY = "Restart the service after its settings are written, and keep them in a file that outlasts a reboot."

_first_starts: WeakKeyDictionary[Host, Starts] = WeakKeyDictionary()


def remember_starts(hosts: Sequence[Host]) -> None:
    """Look at hosts before their first restart of a service, which would hide what the reboot is to show."""

    def remember(host: Host) -> None:
        with suppress(HostError):  # `comparing_starts` reports it
            _first_starts[host] = read_starts(host)

    with ThreadPoolExecutor(thread_name_prefix="nomad-testkit-starts") as pool:
        list(pool.map(remember, [host for host in hosts if host not in _first_starts]))


@contextmanager
def comparing_starts(cluster: Cluster, hosts: Sequence[Host], results: list[Result]) -> Iterator[None]:
    """Add a failure to `results` for each service that runs differently after a block that reboots some hosts."""
    remember_starts(hosts)
    yield
    with ThreadPoolExecutor(thread_name_prefix="nomad-testkit-starts") as pool:
        found = pool.map(lambda host: _changes_on(cluster, host), hosts)
        results += failures(dict(zip((host.name for host in hosts), found, strict=True)))


def _changes_on(cluster: Cluster, host: Host) -> list[Change]:
    before, grace = _first_starts.pop(host, None), Deadline.after(_GRACE)

    def look(before: Starts) -> list[Change] | Pending:
        after = read_starts(host, before)
        found = list(changes(before, after))
        if (found or is_starting(before, after)) and not grace.passed:
            return Pending("")
        return found

    found = settled(lambda: look(before)) if before else None
    if isinstance(found, list):
        return found
    not_tried(cluster, f"the arguments of the services on {host.name}", "cannot be read")
    return []


def failures(found: Mapping[str, Sequence[Change]]) -> list[Result]:
    """Return one failure for the hosts on which a service has changed alike; `found` has each host by its name."""
    alike: dict[tuple[str, tuple[str, ...]], dict[str, list[Change]]] = {}
    for host, every in found.items():
        for unit in dict.fromkeys(one.unit for one in every):
            own = [one for one in every if one.unit == unit]
            settings = tuple(sorted({f"{one.setting} differs" for one in own}))
            alike.setdefault((unit, settings), {})[host] = own
    results = []
    for (unit, settings), by_host in alike.items():
        first, *others = next(iter(by_host.values()))
        change = f"{first.setting} {first.how}"
        cause = f"{unit} runs with other settings after a reboot: {change}"
        if first.late_file:
            cause = f"{unit} was not restarted after {first.late_file} was written: at a reboot, {change}"
        details = "\n".join(dict.fromkeys(f"{one.setting} {one.how}" for one in others))
        results.append(
            Result(DEFECT, f"changed-at-boot: {unit}", FAILED, cause, _REMEDY, settings, details, tuple(by_host))
        )
    return results
