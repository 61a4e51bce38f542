"""A wrong clock."""

import shlex
import time
from collections.abc import Sequence

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import FaultError, UsageError
from nomad_testkit.faults.agents import at_once
from nomad_testkit.faults.arguments import integer
from nomad_testkit.faults.fault import Fault, checked_hosts, listed
from nomad_testkit.faults.repairs import Repairs, UndoOrder, undoes

_KEEPERS = ("chrony", "chronyd", "systemd-timesyncd", "ntp", "ntpd", "ntpsec")
"""The units that keep the clock right."""
_MOST = 10 * 365 * 86400
"""The largest shift in seconds; more would be a mistake."""
_STILL = 2.0
"""The difference in seconds that is tolerated after the clock is set back."""

# A Consul server notes every hour when it last ran, and refuses to start if that was more than a week ago.
_SEEN_NOW = """if [ -e "$file" ]; then echo "{\\"last_seen_unix\\":$(date +%s)}" > "$file"; fi"""


def shift_clock(cluster: Cluster, seconds: float, hosts: Sequence[Host]) -> Fault:
    """Make the fault that sets the clocks of hosts forward, or back by negative seconds.

    It raises FaultError on containers, which share the machine's clock. So do the hosts of the embedded EC2: a time
    namespace has no wall clock (time_namespaces(7)), and statically linked agents ignore a preloaded library.
    """
    chosen = checked_hosts(cluster, hosts)
    seconds = integer("seconds to shift the clock by", seconds, least=-_MOST, most=_MOST, unit="s")
    if not seconds:
        raise UsageError("seconds to shift the clock by: expected 1 or more, or -1 or less for the past, found 0")

    def make(repairs: Repairs) -> None:
        at_once(chosen, _require_a_clock)

        def shift(host: Host) -> None:
            states = host.run(f"systemctl is-active {' '.join(_KEEPERS)}", check=False).stdout.split()
            running = ("active", "activating", "reloading")
            active = [unit for unit, state in zip(_KEEPERS, states, strict=False) if state in running]
            before = _offset(host)
            repairs.plan(f"set the clock of {host} right", _set_right, cluster, [host], keepers=active, offset=before)
            stop = f"systemctl stop {' '.join(active)} && " if active else ""
            host.run(f"{stop}date -u -s @$(($(date +%s) + {seconds}))", sudo=True)

        at_once(chosen, shift)

    return Fault(f"shift the clock of {listed(chosen)} by {seconds:+d} s", make)


def _require_a_clock(host: Host) -> None:
    container = host.run("systemd-detect-virt --container", check=False).stdout.strip()
    if container != "none":  # nothing printed may mean a container, too
        kind = f"it is a container ({container})" if container else "`systemd-detect-virt --container` printed nothing"
        raise FaultError(
            f"{host} has no clock of its own: {kind}; a container shares this machine's clock, so shift clocks on AWS"
        )


def _offset(host: Host) -> float:
    """Return how many seconds a host's clock is ahead of this machine's."""
    return float(host.run("date +%s.%N").stdout) - time.time()


@undoes("set clock right", UndoOrder.HOST)
def _set_right(cluster: Cluster, hosts: Sequence[Host], *, keepers: Sequence[str], offset: float) -> None:
    (host,) = hosts
    _require_a_clock(host)  # a wrong journal must not set this machine's clock
    host.run(f"date -u -s @{time.time() + offset:.3f}", sudo=True)
    if (consul := host.agents.get("consul")) and consul.data_dir:
        host.run(f"file={shlex.quote(consul.data_dir)}/server_metadata.json; {_SEEN_NOW}", sudo=True)
    if keepers:
        host.run(f"systemctl start {' '.join(keepers)}", sudo=True)
    if abs(off := _offset(host) - offset) > _STILL:
        raise FaultError(f"its clock is still {off:+.1f} s off")
