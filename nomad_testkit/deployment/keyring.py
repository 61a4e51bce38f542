"""Keep Nomad's clients from registering in the moment between the first election and the leader's first key.

Nomad 1.11 cannot sign a client's identity then, and the client retries only after 15 to 30 s; no request to it ends
that pause. So its process is held until the key exists, as a busy machine might hold it. That begins only once it has
reached a server by itself: one that starts too early and never retries is not held, and still fails.
"""

import shlex
from contextlib import ExitStack, closing, suppress

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError, HostError, WaitTimeout
from nomad_testkit.files.scripts import script, with_variables
from nomad_testkit.wait import wait_until

_LONGEST_HOLD = 10
"""Seconds. A slower election only risks the pause."""
HELD = (
    f"the start of Nomad's clients: each is stopped with SIGSTOP for up to {_LONGEST_HOLD} s after it has reached a "
    "server, until the leader has its first key"
)
"""The line among the substitutions."""


def hold_client(host: Host, stack: ExitStack) -> None:
    """Hold a host's Nomad from its first contact with a server until a stack closes, unless it is a server.

    The host ends that by itself if this process dies. Never raises.
    """
    hold = with_variables(script(__file__, "hold_client.sh"), seconds=_LONGEST_HOLD)
    sudo = "" if host.ssh.user == "root" else "sudo -n -- "
    with suppress(HostError, OSError):  # it only saves time
        stack.enter_context(closing(host.ssh.converse(f"{sudo}sh -c {shlex.quote(hold)}")))


def await_key(cluster: Cluster) -> None:
    """Wait a while for the key of a cluster that has a leader. Never raises."""

    def has_key() -> bool:
        answer = cluster.nomad.get("/.well-known/jwks.json")
        return answer not in ({"keys": []}, {"keys": None})

    with suppress(AgentApiError, WaitTimeout):  # before 1.7 the path is unknown
        wait_until("Nomad's keyring", has_key, within=_LONGEST_HOLD, interval=0.1)
