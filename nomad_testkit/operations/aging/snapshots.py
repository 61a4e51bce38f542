"""Make servers write a Raft snapshot that their successors have to load, through the API alone.

Raft keeps the last 10,240 entries of its log, and a leader sends a snapshot only for entries that it no longer has. But
it counts those entries by their index, and a restore continues the log at the index of the restored snapshot. So the
servers get their own state back under a much higher index, and their next snapshot drops the whole log before it.

A restore at the same index is not enough: a joining server first replays the log up to it, and so keeps that state if
it then fails to load the snapshot.
"""

import gzip
import hashlib
import io
import json
import tarfile
from collections.abc import Mapping
from functools import partial
from urllib.parse import urlencode

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import WaitTimeout
from nomad_testkit.operations.health import await_leader
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

OLD_INDEX = 10_000_000
"""The Raft index of a cluster that has run for years; far more than any `raft_trailing_logs`."""
QUIET_SECONDS = 1.0
PATIENCE_SECONDS = 30.0


def raft_index(server: Host, agent: AgentName, name: str) -> int:
    """Return an index of a server's own Raft, such as ``last_snapshot_index``. Raises AgentApiError."""
    return int(server.api(agent).agent()["stats" if agent == "nomad" else "Stats"]["raft"][name])


def with_index(snapshot: bytes, index: int) -> bytes:
    """Return a snapshot with the same state and another Raft index."""
    with tarfile.open(fileobj=io.BytesIO(snapshot), mode="r:gz") as archive:
        files = {entry.name: file.read() for entry in archive if (file := archive.extractfile(entry)) is not None}
    meta = json.dumps({**json.loads(files["meta.json"]), "Index": index}).encode()
    summed = {"meta.json": meta, "state.bin": files["state.bin"]}
    sums = "".join(f"{hashlib.sha256(data).hexdigest()}  {name}\n" for name, data in summed.items())
    return _archive({**summed, "SHA256SUMS": sums.encode()})


def _archive(files: Mapping[str, bytes]) -> bytes:
    """Pack files as Go does: the agents refuse the padding that `tarfile.open` adds after the two closing blocks."""
    parts = []
    for name, data in files.items():
        entry = tarfile.TarInfo(name)
        entry.size = len(data)
        parts += [entry.tobuf(), data, bytes(-len(data) % tarfile.BLOCKSIZE)]
    return gzip.compress(b"".join([*parts, bytes(2 * tarfile.BLOCKSIZE)]))


def advance_index(cluster: Cluster, agent: AgentName) -> bool:
    """Let an agent's log continue at OLD_INDEX, unless it is past it. Raises AgentApiError.

    A restore undoes what was written since its snapshot. So it waits for a pause in the writes, and returns False
    without a change if there is none.
    """
    leader = await_leader(cluster, agent)
    before = -1

    def last() -> int:
        return once_started(lambda: raft_index(leader, agent, "last_log_index"))

    def paused() -> Ok[bytes] | Pending:
        nonlocal before
        snapshot = with_index(once_started(leader.api(agent).save_snapshot), OLD_INDEX) if last() == before else None
        earlier, before = before, last()
        if snapshot and earlier == before:
            return Ok(snapshot)
        return Pending(f"its log has grown to {before}")

    if last() >= OLD_INDEX:
        return True
    deadline = Deadline.after(PATIENCE_SECONDS)
    try:
        snapshot = wait_until(f"a pause in the writes to {agent}", paused, deadline=deadline, interval=QUIET_SECONDS)
    except WaitTimeout:
        return False
    leader.api(agent).restore_snapshot(snapshot)
    return True


def write_snapshots(cluster: Cluster, agent: AgentName) -> dict[Host, int]:
    """Let every server write a snapshot, since any may become the leader; return their indexes.

    Raises AgentApiError.
    """

    def write(server: Host) -> int:
        api = server.api(agent)
        api.send("GET", f"{api.snapshot_path}?{urlencode(api.stale)}")
        return raft_index(server, agent, "last_snapshot_index")

    return {server: once_started(partial(write, server)) for server in servers_of(cluster, agent)}
