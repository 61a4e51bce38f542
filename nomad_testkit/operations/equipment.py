"""Give a Nomad configuration file to the hosts that join a cluster, whoever launches them."""

import logging
import shlex
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host, unit_properties
from nomad_testkit.cluster.host_watch import USER_DATA_UNIT
from nomad_testkit.errors import CommandFailed, TestkitError
from nomad_testkit.faults.agent_config import add_config, config_files, remove_config
from nomad_testkit.faults.repairs import Repairs, describe_failure
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.targets.network import Instance
from nomad_testkit.wait import Deadline, Ok, Pending

logger = logging.getLogger(__name__)

_INTERVAL = 1.0
_LOGIN_SECONDS = 30.0
_EQUIPPING: dict[str, Equipper] = {}
"""By run id."""


def equipped(cluster: Cluster) -> Ok[None] | Pending:
    """Return whether all hosts have what a fixture such as `nomad_vault` has given the earlier ones."""
    equipper = _EQUIPPING.get(cluster.run_id)
    waits = equipper.waits() if equipper else []
    if waits:
        return Pending("; ".join(waits))
    return Ok(None)


class Equipper:
    """Gives new Nomad hosts the file that the present ones have as `files`; `repairs` removes it.

    `lacks` says why the file has not taken effect on a host yet, if so. The equipper has hosts of its own, since only
    the caller's thread may refresh a cluster.
    """

    def __init__(
        self,
        cluster: Cluster,
        files: Mapping[str, tuple[str, str]],
        text: str,
        repairs: Repairs,
        lacks: Callable[[Host], str],
    ) -> None:
        self._cluster, self._text, self._repairs, self._lacks = cluster, text, repairs, lacks
        self._usual = {
            host.instance.group: files[host.instance_id] for host in cluster.hosts if host.instance_id in files
        }
        self._waits = dict.fromkeys(files, "")
        """By instance id, why a host is not equipped; empty once it is."""
        self._running: set[str] = set()
        self._over = threading.Event()
        self._threads: dict[str, threading.Thread] = {}

    @contextmanager
    def watching(self, meanwhile: Callable[[], None]) -> Iterator[None]:
        """Equip the hosts that are launched during a block. `meanwhile` is called every second."""
        _EQUIPPING[self._cluster.run_id] = self
        watcher = threading.Thread(target=self._watch, args=(meanwhile,), name="watch for new hosts", daemon=True)
        watcher.start()
        try:
            yield
        finally:
            del _EQUIPPING[self._cluster.run_id]
            self._over.set()
            watcher.join()
            for thread in self._threads.values():
                thread.join()

    def _runs_nomad(self, instance: Instance) -> bool:
        return instance.group in (*self._cluster.roles.nomad_servers, *self._cluster.roles.nomad_clients)

    def waits(self) -> list[str]:
        hosts = [host for host in self._cluster.hosts if self._runs_nomad(host.instance)]
        reasons = {host: self._waits.get(host.instance_id, "it was just launched") for host in hosts}
        return [f"{host} is not equipped like the other hosts yet: {why}" for host, why in reasons.items() if why]

    def _watch(self, meanwhile: Callable[[], None]) -> None:
        while not self._over.wait(_INTERVAL):
            try:
                running = [
                    one for one in self._cluster.target.instances(self._cluster.run_id) if one.state == "running"
                ]
                self._running = {one.instance_id for one in running}
                for instance in filter(self._runs_nomad, running):
                    if instance.instance_id not in self._waits:
                        self._begin(self._cluster.make_host(instance))
                meanwhile()
            except (TestkitError, *AWS_ERRORS) as error:  # the next look tries again
                logger.debug("new hosts cannot be equipped: %s", describe_failure(error))

    def _begin(self, host: Host) -> None:
        self._waits[host.instance_id] = "it is booting"
        self._repairs.add(f"disconnect from {host}", host.close)
        thread = threading.Thread(target=self._equip, args=(host,), name=f"equip {host.instance_id}", daemon=True)
        self._threads[host.instance_id] = thread
        thread.start()

    def _equip(self, host: Host) -> None:
        early = self._retried(host, lambda: self._before_start(host))
        self._retried(host, lambda: self._after_start(host, early))
        self._retried(host, lambda: self._has_all(host))
        self._waits[host.instance_id] = ""

    def _has_all(self, host: Host) -> Ok[str] | Pending:
        if why := self._lacks(host):
            return Pending(why)
        return Ok("")

    def _retried(self, host: Host, attempt: Callable[[], Ok[str] | Pending]) -> str:
        """Repeat a step as long as its host runs; whoever waits for the host has the deadline."""
        while host.instance_id in self._running and not self._over.is_set():
            try:
                result = attempt()
            except (TestkitError, *AWS_ERRORS) as error:
                result = Pending(describe_failure(error))
            if isinstance(result, Ok):
                return result.value
            self._waits[host.instance_id] = result.seen
            self._over.wait(_INTERVAL / 2)
        return ""

    def _before_start(self, host: Host) -> Ok[str]:
        """Write the file where the host's peers have it, and return its path if Nomad has not started yet.

        That saves a restart, which could cost the quorum while an instance refresh terminates another server.
        """
        if host.instance.group not in self._usual:
            return Ok("")
        unit, path = self._usual[host.instance.group]
        host.connect(Deadline.after(_LOGIN_SECONDS))
        if host.run(f"test -d {shlex.quote(path.rpartition('/')[0])}", sudo=True, check=False).status:
            return Ok("")
        files = {host.instance_id: (unit, path)}
        self._repairs.plan(f"remove {path} from {host.instance_id}", remove_config, self._cluster, [host], files=files)
        host.put(self._text, path, sudo=True)
        with suppress(CommandFailed):  # in doubt Nomad is restarted
            if unit_properties(host, unit, "MainPID", sudo=True).get("MainPID") == "0":
                return Ok(path)
        return Ok("")

    def _after_start(self, host: Host, early: str) -> Ok[str] | Pending:
        """Restart Nomad with the file, unless it has read the `early` one."""
        if host.unit_states(USER_DATA_UNIT)[0].active != "active":
            return Pending("its user data has not ended")
        host.discover()
        files = config_files([host], "nomad", next(iter(self._usual.values()))[1].rpartition("/")[2])
        if (
            files[host.instance_id][1] != early
            or host.run(f"test -f {shlex.quote(early)}", sudo=True, check=False).status
        ):
            add_config(self._cluster, [host], files, self._text, self._repairs)
        return Ok("")
