"""The only process of a cloud outside its namespaces: it starts the cloud, and removes what the kernel does not.

That is the cgroups, the folders with the control socket and the container images, and the claim to an index.
"""

import contextlib
import json
import logging
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from nomad_testkit.ec2.access_key import SECRET_KEY
from nomad_testkit.ec2.api_failures import LOG_FORMAT, log_crash, log_uncaught
from nomad_testkit.ec2.control import DESCRIPTION, LOG, OPERATIONS, SOCKET, USER_OPERATIONS, CloudConfig
from nomad_testkit.ec2.indices import claim_first, folder_of, lock_indices
from nomad_testkit.ec2.installer import start_installer
from nomad_testkit.ec2.machines.cgroups import CgroupTree
from nomad_testkit.ec2.machines.syscalls import pidfd_open
from nomad_testkit.ec2.registry.blobs import Blobs
from nomad_testkit.ec2.vpc.callers import CallerFilter
from nomad_testkit.ec2.vpc.egress import machine_addresses, open_egress
from nomad_testkit.ec2.vpc.network import CloudAddresses, join_machine, leave_machine
from nomad_testkit.errors import Ec2Error, TestkitError
from nomad_testkit.files.formats import numbered
from nomad_testkit.files.private import owner_only, replace_private
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

log = logging.getLogger(__name__)

_READER_SECONDS = 10.0


def main() -> None:
    """Read a configuration from standard input, start its cloud in the background, and print the cloud's folder.

    The folder then has the control socket. The argument is the descriptor of a pipe that closes when the process that
    wants the cloud ends.
    """
    # The user's umask must not change the modes of files on the hosts' disks.
    os.umask(0o022)
    config = CloudConfig.from_json(sys.stdin.read())
    index, claim = claim_first(remove_dead)
    state_dir = folder_of(index)
    control = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    control.bind(str(state_dir / SOCKET))
    control.listen()
    config = replace(config, index=index, state_dir=str(state_dir))
    if _fork_into_background(state_dir):
        print(state_dir, flush=True)
        return
    Warden(config, state_dir, maker=int(sys.argv[1])).run(control)
    claim.release()


def remove_dead(index: int) -> None:
    """Remove the folder, cgroups and link of a cloud whose warden was killed."""
    leave_machine(CloudAddresses(index))
    with contextlib.suppress(TestkitError):
        _cgroups(index).destroy(Deadline.after(5))
    shutil.rmtree(folder_of(index), ignore_errors=True)


def _cgroups(index: int) -> CgroupTree:
    return CgroupTree(f"nomad-testkit-{index}")


def _fork_into_background(state_dir: Path) -> bool:
    """Fork; returns True in the parent. The child gets a session of its own, and logs to the cloud's folder."""
    if os.fork():
        return True
    os.setsid()
    output = owner_only(state_dir / LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    nothing = os.open(os.devnull, os.O_RDONLY)
    os.dup2(nothing, 0)
    os.dup2(output, 1)
    os.dup2(output, 2)
    logging.basicConfig(level=logging.INFO, format=LOG_FORMAT)
    log_uncaught("its warden")
    return False


class Warden:
    """Starts one cloud, waits for its end, and cleans up."""

    def __init__(self, config: CloudConfig, state_dir: Path, *, maker: int) -> None:
        self._config = config
        self._maker = maker
        self._state_dir = state_dir
        self._addresses = CloudAddresses(config.index)
        self._cgroups = _cgroups(config.index)
        self._filter: CallerFilter | None = None
        self._egress: subprocess.Popen[bytes] | None = None

    def run(self, control: socket.socket) -> None:
        """Run the cloud until it ends, then clean up."""
        cloud: subprocess.Popen[str] | None = None
        images = contextlib.ExitStack()
        try:
            self._cgroups.create()
            own = tuple(machine_addresses()) if self._config.has_internet else ()
            namespaces = [os.open(f"/proc/self/ns/{kind}", os.O_RDONLY) for kind in ("net", "mnt")]
            blobs = images.enter_context(Blobs.created(Path(self._config.container_cache)))
            with start_installer(self._config.machine_variables) as installer:
                config = replace(
                    self._config,
                    cgroups=self._cgroups.describe(),
                    machine_addresses=own,
                    machine_namespaces=namespaces,
                    installer=installer.fileno(),
                    container_folder=str(blobs.folder),
                )
                cloud = self._start(control, [*namespaces, config.installer])
            control.close()  # else connections would outlive the cloud
            for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
                signal.signal(number, lambda *_: cloud.kill())
            self._describe(cloud.pid)
            assert cloud.stdin is not None
            self._join(cloud)
            cloud.stdin.write(config.to_json())
            cloud.stdin.close()
            self._await_end(cloud)
        except Exception as error:  # logged first: users read the log as soon as the cloud is gone
            log_crash("its warden", error)
        finally:
            control.close()
            if cloud is not None:
                cloud.kill()
                cloud.wait()
            leave_machine(self._addresses)
            if self._egress is not None:
                self._egress.kill()
                self._egress.wait()
            if self._filter is not None:
                self._filter.close()
            with contextlib.suppress(TestkitError):
                self._cgroups.destroy(Deadline.after(10))
            images.close()
            # After an early failure, the process that wants the cloud may not have opened the log yet.
            select.select([self._maker], [], [], _READER_SECONDS)
            with lock_indices():
                shutil.rmtree(self._state_dir, ignore_errors=True)

    def _start(self, control: socket.socket, descriptors: list[int]) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [
                # The cloud must die with its warden, since nobody else cleans up after it.
                *("setpriv", "--pdeathsig", "KILL"),
                *("unshare", "--pid", "--net", "--mount", "--fork", "--kill-child", "--mount-proc"),
                *(sys.executable, "-m", "nomad_testkit.ec2.supervisor", str(control.fileno()), str(self._maker)),
            ],
            stdin=subprocess.PIPE,
            pass_fds=(control.fileno(), self._maker, *descriptors),
            text=True,
        )

    def _join(self, cloud: subprocess.Popen[str]) -> None:
        """Link this machine to the cloud's network namespace, which unshare enters before it forks."""
        own = Path("/proc/self/ns/net").readlink()

        def probe() -> Ok[None] | Pending | Broken:
            if cloud.poll() is not None:
                return Broken(f"unshare ended with status {cloud.returncode}")
            theirs = Path(f"/proc/{cloud.pid}/ns/net").readlink()
            return Pending("it is in the machine's namespace") if theirs == own else Ok(None)

        wait_until("the cloud's network namespace", probe, deadline=Deadline.after(60), interval=0.005)
        self._filter = CallerFilter(self._addresses.link, self._config.users)  # before the cloud can be reached
        join_machine(self._addresses, cloud.pid)
        if self._config.has_internet:
            self._egress = open_egress(cloud.pid)

    def _await_end(self, cloud: subprocess.Popen[str]) -> None:
        """Wait for the cloud to end; it is killed if its filter ends, so that other users can never reach it."""
        assert self._filter is not None
        ends = [pidfd_open(pid) for pid in (cloud.pid, self._filter.pid)]
        try:
            first, _, _ = select.select(ends, [], [])
        finally:
            for end in ends:
                os.close(end)
        if ends[0] not in first:
            log.error("the process that keeps other users out has ended, so the cloud is ended too")
            cloud.kill()
        cloud.wait()

    def _describe(self, cloud_pid: int) -> None:
        facts = {
            "warden_pid": os.getpid(),
            "region": self._config.region,
            "endpoint_url": self._addresses.endpoint_url,
            "access_key_id": self._config.credentials.access_key_id,
            "operations": OPERATIONS,
            "user_operations": USER_OPERATIONS,
            "image_store": self._config.image_store,
            "network_namespace": f"/proc/{cloud_pid}/ns/net",
        }
        self._config.credentials.write(self._state_dir / SECRET_KEY)
        replace_private(self._state_dir / DESCRIPTION, json.dumps(numbered(facts)))


if __name__ == "__main__":
    try:
        main()
    except Ec2Error as failure:
        sys.exit(str(failure))
