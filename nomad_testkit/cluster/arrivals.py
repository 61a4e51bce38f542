"""What all waits for new hosts share: a host arrives once it runs and answers, and counts once it is configured.

Faults wait no further, since another fault may keep the host from joining. `operations.joining` does.
"""

from collections.abc import Mapping, Sequence

from nomad_testkit.cluster.check import Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import is_configured, sshd_answers
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

_INTERVAL = 1.0


def await_sizes(cluster: Cluster, what: str, sizes: Mapping[str, int], deadline: Deadline, *, exactly: bool) -> None:
    """Wait until groups have their numbers of running hosts, or more unless `exactly`, and sshd answers on each.

    Afterwards `cluster` has these hosts. Raises WaitTimeout and AWS_ERRORS.
    """

    def probe() -> Ok[None] | Pending:
        cluster.refresh()
        wrong = []
        for group, size in sizes.items():
            running = len(cluster.in_groups(group))
            if running < size or (exactly and running > size):
                wrong.append(f"{running} of {size} {group}")
        if wrong:
            return Pending(f"{', '.join(wrong)} run")
        if silent := [host for host in cluster.in_groups(*sizes) if isinstance(sshd_answers(host), Pending)]:
            return without_ssh(silent)
        return Ok(None)

    wait_until(what, probe, deadline=deadline, where=cluster.run_id, interval=_INTERVAL)


def without_ssh(hosts: Sequence[Host]) -> Pending:
    """Return the verdict on hosts that run, but cannot be reached yet."""
    return Pending(f"SSH does not answer on {', '.join(map(str, hosts))}")


class UserDataGrace:
    """Keeps one wait going while the user data of its hosts may still repair what looks broken.

    An agent that is enabled in the image answers before the user data has restarted it with its role.
    """

    def __init__(self) -> None:
        self._is_over = False

    def applied_to(self, verdict: Verdict, hosts: Sequence[Host]) -> Verdict:
        """Turn Broken into Pending, unless the hosts were known to be configured before the verdict was reached."""
        if self._is_over or not isinstance(verdict, Broken):
            return verdict
        self._is_over = all(map(is_configured, hosts))
        return Pending(verdict.reason, verdict.cause)
