"""When the servers of Consul and Nomad were elected, read from their journals."""

import re
import shlex
from dataclasses import dataclass
from functools import partial

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import agent_units
from nomad_testkit.cluster.state import BOUND_SECONDS, ask_within

_COMMAND = "journalctl -u {} --no-pager -o short-unix | grep -F 'cluster leadership acquired' | sed 's/^/{} /'"
_LINE = re.compile(r"^(?P<agent>consul|nomad) (?P<at>\d+\.\d+) ", re.MULTILINE)


@dataclass(frozen=True, order=True, slots=True)
class Election:
    """A server that became the Raft leader."""

    at: float
    """Seconds since the epoch, on the host's clock."""
    agent: str
    """``Consul`` or ``Nomad``."""
    instance_id: str


def elections(cluster: Cluster) -> list[Election]:
    """List the elections that the running servers won, in order. Never raises."""
    servers = [host for host in (*cluster.consul_servers, *cluster.nomad_servers) if host in cluster.own_hosts]
    questions = {host.instance_id: partial(_won, host) for host in servers}
    answers, _ = ask_within(BOUND_SECONDS, questions)  # a server that does not answer was killed, perhaps
    return sorted(election for won in answers.values() for election in won)


def _won(host: Host) -> list[Election]:
    command = "; ".join(_COMMAND.format(shlex.quote(unit), agent) for agent, unit in agent_units(host).items())
    journal = host.run(command, check=False, sudo=True).stdout
    return [Election(float(win["at"]), win["agent"].capitalize(), host.instance_id) for win in _LINE.finditer(journal)]
