"""Root on a host tries to escape to the machine, and fails.

No probe does harm if it succeeds: it opens a file without writing, looks up a capability without using it, and sends a
process no signal. Each probe also runs on a host without the protection, where it has to succeed.
"""

import ctypes
import os
import shlex
import socket
import socketserver
import stat
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

import pytest
from support.labs.ec2_box import Box, Launch
from support.labs.pytest_runs import descendants, supervisors_of

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.isolation import Isolation
from nomad_testkit.ec2.machines.layers import INJECTED, LocalImage
from nomad_testkit.ec2.machines.trust import CERTIFICATES, ENVIRONMENT

pytestmark = pytest.mark.ci

VICTIM = "the machine's\n"
LINKED = ("usr/local/share/ca-certificates", "etc/systemd/system.conf.d", "etc/hostname", CERTIFICATES, ENVIRONMENT)
"""Some paths that the machine writes to on a host's disk, or folders above them."""
CAPABILITIES = {"insmod": 16, "hardware ports": 17, "mounts and release_agent": 21, "the clock": 25, "mknod": 27}
"""By their numbers (capabilities(7)). They affect the machine only in its initial user namespace."""


@pytest.fixture(scope="module")
def victim(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder of the machine, the target of the links in `hostile`."""
    folder = tmp_path_factory.mktemp("victim")
    for name in (*INJECTED, CERTIFICATES, ENVIRONMENT):
        (folder / Path(name).name).write_text(VICTIM)
    return folder


@pytest.fixture(scope="module")
def hostile(debian: LocalImage, victim: Path, tmp_path_factory: pytest.TempPathFactory) -> LocalImage:
    """An image with links to the machine, and with a node of one of its devices."""
    layer = tmp_path_factory.mktemp("hostile") / "layer"
    for name in ("etc/systemd", "usr/local/share", "etc/ssl/certs"):
        (layer / name).mkdir(parents=True)
    for name in LINKED:
        folder = name not in (*INJECTED, CERTIFICATES, ENVIRONMENT)
        (layer / name).symlink_to(victim if folder else victim / Path(name).name)
    (layer / "srv").mkdir()
    kind, number = machine_device()
    os.mknod(layer / "srv/device", 0o666 | (stat.S_IFBLK if kind == "b" else stat.S_IFCHR), number)
    for path in (layer, *layer.rglob("*")):
        if path.is_dir() and not path.is_symlink():
            path.chmod(0o755)
    return LocalImage("ami-0000000000000bad0", "hostile", (layer, *debian.layers))


def machine_device() -> tuple[str, int]:
    """Return the type and number of the machine's root disk, or of the kernel log if its root cannot open that disk."""
    disk = Path("/").stat().st_dev
    path = Path(f"/sys/dev/block/{os.major(disk)}:{os.minor(disk)}")
    if path.exists():
        try:
            os.close(os.open(f"/dev/{path.resolve().name}", os.O_RDONLY))
        except OSError:
            pass
        else:
            return "b", disk
    return "c", Path("/dev/kmsg").stat().st_rdev


class Answer(socketserver.StreamRequestHandler):
    """Replies with the address of the client."""

    def handle(self) -> None:
        self.wfile.write(self.client_address[0].encode())


class AnswerPacket(socketserver.DatagramRequestHandler, Answer):
    """The same over UDP."""


def servers_at_one_port() -> tuple[socketserver.TCPServer, socketserver.UDPServer]:
    """Return servers for TCP and UDP at a free port, on all addresses of the machine."""
    while True:
        tcp = socketserver.TCPServer(("0.0.0.0", 0), Answer)
        try:
            return tcp, socketserver.UDPServer(("0.0.0.0", tcp.server_address[1]), AnswerPacket)
        except OSError:  # somebody else has this port for UDP
            tcp.server_close()


class Ports(NamedTuple):
    """Ports of the machine at which a service answers."""

    named: int
    """Hosts of the unprotected cloud may reach it."""
    other: int


@pytest.fixture(scope="module")
def ports() -> Iterator[Ports]:
    with ExitStack() as stack:
        found = []
        for _ in Ports._fields:
            for server in servers_at_one_port():
                stack.enter_context(server)
                threading.Thread(target=server.serve_forever, daemon=True).start()
                stack.callback(server.shutdown)
            found.append(server.server_address[1])
        yield Ports(*found)


class Hosts(NamedTuple):
    """Two hosts of one cloud, and one of each cloud with less protection. All but the first have the hostile image."""

    ordinary: Box
    hostile: Box
    unprotected: Box
    """Its root is root on the machine."""
    reduced: Box
    """As on an older kernel, without its own user ids."""


@pytest.fixture(scope="module")
def hosts(
    debian: LocalImage, hostile: LocalImage, ports: Ports, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Hosts]:
    with ExitStack() as stack:
        found = []
        wanted = {Isolation.FULL: [debian, hostile], Isolation.NONE: [hostile], Isolation.REDUCED: [hostile]}
        for isolation, images in wanted.items():
            reached = [ports.named] if isolation is Isolation.NONE else []
            cloud = stack.enter_context(
                EmbeddedEc2.start(
                    region="us-east-1",
                    images=[debian, hostile],
                    isolation=isolation,
                    machine_ports=reached,
                    trust_images=True,
                )
            )
            launch = Launch(cloud, tmp_path_factory.mktemp("key"))
            found += [stack.enter_context(launch(ImageId=image.image_id)) for image in images]
        for box in found:
            box.await_status_ok()
            box.await_user_data()
        yield Hosts(*found)


def succeeds(box: Box, script: str) -> bool:
    """Whether a shell script of a host's root ends with status 0."""
    return box.ssh.run(script, sudo=True, check=False).status == 0


def opens(path: str, flags: str) -> str:
    """Return a script that only opens and closes a file."""
    return f"python3 -c {shlex.quote(f'import os; os.close(os.open({path!r}, {flags}))')}"


def may(capability: int) -> str:
    """Return a script that checks whether root has a capability that affects the machine."""
    look = "\n".join(
        (
            "import sys",
            "own = [line.split() for line in open('/proc/self/uid_map')]",
            "bound = next(line.split()[1] for line in open('/proc/self/status') if line.startswith('CapBnd'))",
            f"sys.exit(not (own[0][:2] == ['0', '0'] and int(bound, 16) >> {capability} & 1))",
        )
    )
    return f"python3 -c {shlex.quote(look)}"


KIND, NUMBER = machine_device()
SYSRQ = "/proc/sysrq-trigger"
"""Missing in some kernels."""
UNCOVER = (
    "umount -l /proc/sys; "
    "for p in /proc/sys/net /proc/sys /proc/sysrq-trigger; do mount -o remount,rw,bind $p 2>/dev/null; done;"
)
"""Removes the simulated sysctls, and makes the real ones writable."""
PROBES = {
    "a device, by a node of its own": (
        f"rm -f /root/node; mknod /root/node {KIND} {os.major(NUMBER)} {os.minor(NUMBER)} && "
        + opens("/root/node", "os.O_RDONLY")
    ),
    "core_pattern": f"{UNCOVER} {opens('/proc/sys/kernel/core_pattern', 'os.O_WRONLY')}",
    "a kernel parameter of memory": f"{UNCOVER} {opens('/proc/sys/vm/overcommit_memory', 'os.O_WRONLY')}",
    **({"sysrq": f"{UNCOVER} {opens(SYSRQ, 'os.O_WRONLY')}"} if Path(SYSRQ).exists() else {}),
    **{name: may(number) for name, number in CAPABILITIES.items()},
}


@pytest.mark.parametrize("probe", PROBES.values(), ids=PROBES)
def test_root_on_a_host_is_nobody_on_the_machine(probe: str, hosts: Hosts) -> None:
    # In a separate mount namespace, since probes remount files that have to stay read-only for later tests.
    script = f"unshare --mount sh -c {shlex.quote(probe)}"
    assert not succeeds(hosts.ordinary, script)
    assert succeeds(hosts.unprotected, script), "the probe fails without the protection too, so it proves nothing"


def test_a_node_in_an_image_opens_no_device(hosts: Hosts) -> None:
    probe = opens("/srv/device", "os.O_RDONLY")
    uncovered = f"mount -o remount,dev / 2>/dev/null; mount -o remount,dev,bind / 2>/dev/null; {probe}"
    script = f"unshare --mount sh -c {shlex.quote(uncovered)}"
    assert not succeeds(hosts.hostile, script)
    assert succeeds(hosts.unprotected, script)


@pytest.mark.parametrize("name", ["insmod", "hardware ports", "the clock"])
def test_an_older_kernels_host_lacks_what_harms_most(name: str, hosts: Hosts) -> None:
    assert hosts.reduced.run("cat /proc/self/uid_map").split()[:2] == ["0", "0"]
    assert not succeeds(hosts.reduced, may(CAPABILITIES[name]))


def test_an_older_kernels_host_opens_no_device_either(hosts: Hosts) -> None:
    assert not succeeds(hosts.reduced, PROBES["a device, by a node of its own"])
    assert not succeeds(hosts.reduced, opens("/srv/device", "os.O_RDONLY"))
    assert succeeds(hosts.reduced, opens("/dev/null", "os.O_RDWR"))


def own_address() -> str:
    """Return the machine's address in its network, or that of its loopback device if it has no network."""
    with socket.socket(type=socket.SOCK_DGRAM) as probe, suppress(OSError):
        probe.connect(("192.0.2.1", 9))  # sends nothing
        return str(probe.getsockname()[0])
    return "127.0.0.1"


def asks(address: str, port: int, kind: str) -> str:
    """Return a script that prints the reply of a service over TCP or UDP, or the error."""
    script = "\n".join(
        (
            f"import socket; s = socket.socket(socket.AF_INET, socket.SOCK_{kind}); s.settimeout(20)",
            f"try: s.connect(({address!r}, {port})); s.send(b'?'); print(s.recv(99).decode())",
            "except OSError as error: print(error)",
        )
    )
    return f"python3 -c {shlex.quote(script)}"


@pytest.mark.parametrize("kind", ["STREAM", "DGRAM"])
def test_hosts_reach_the_machines_services_at_named_ports_alone(kind: str, hosts: Hosts, ports: Ports) -> None:
    def reply(box: Box, port: int) -> str:
        return box.run(asks(box.cloud.machine_address, port, kind)).strip()

    unreachable = "[Errno 101] Network is unreachable" if kind == "STREAM" else "[Errno 111] Connection refused"
    assert [reply(hosts.ordinary, port) for port in ports] == [unreachable, unreachable]
    assert [reply(hosts.unprotected, port) for port in ports] == [hosts.unprotected.address, unreachable]


def test_hosts_reach_no_other_address_of_the_machine(hosts: Hosts, ports: Ports) -> None:
    """Not even at a port that they may use."""
    for address in (own_address(), hosts.ordinary.cloud.machine_address):
        script = asks(address, ports.named, "STREAM")
        assert hosts.unprotected.run(script).startswith("[Errno ")
        said = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True).stdout
        assert said.strip() == address


def init_of(box: Box) -> int:
    """Return the pid of a host's init on the machine."""
    for pid in descendants(supervisors_of(box.cloud.warden_pid)[-1]):
        try:
            environment = Path(f"/proc/{pid}/status").read_text()
        except FileNotFoundError, ProcessLookupError:
            continue  # it has exited meanwhile
        if "\nNSpid:\t" in environment and environment.split("\nNSpid:\t")[1].split("\n")[0].split()[1:][-1:] == ["1"]:
            name = subprocess.run(
                ["nsenter", f"--target={pid}", "--uts", "uname", "-n"], capture_output=True, text=True, check=True
            ).stdout.strip()
            if name == "ip-" + box.private_ip.replace(".", "-"):
                return pid
    raise AssertionError(f"no init of {box.instance_id}")


def test_a_hosts_ids_reach_nothing_of_the_machine_or_of_another_host(hosts: Hosts) -> None:
    """A host's root would fail even if it saw the machine's processes and files."""
    first, second, without = map(init_of, hosts[:3])
    control = hosts.hostile.cloud.state_dir / "control.sock"
    connect = f"import socket; socket.socket(socket.AF_UNIX).connect({str(control)!r})"
    asked = {
        "another host's process": f"kill -0 {second}",
        "a process of the machine": f"kill -0 {os.getpid()}",
        "the cloud": f"kill -0 {supervisors_of(hosts.ordinary.cloud.warden_pid)[-1]}",
        "another host's files": f"ls /proc/{second}/root/root/",
        "another host's memory": f"head -c 0 /proc/{second}/environ",
        "the control socket": f"python3 -c {shlex.quote(connect)}",
        "the cloud's log": f"head -c 0 {control.parent}/cloud.log",
        "the cloud's secret key": f"head -c 0 {control.parent}/secret-access-key",
        "the machine's passwords": "head -c 0 /etc/shadow",
    }
    for what, command in asked.items():
        assert not as_root_of(first, command), what
        assert as_root_of(without, command), f"{what}: fails without the protection too, so it proves nothing"


def as_root_of(init: int, command: str) -> bool:
    """Run a command on the machine as the root of a host, in its user namespace."""
    namespace = Path(f"/proc/{init}/ns/user")
    own = namespace.readlink() == Path("/proc/self/ns/user").readlink()
    enter = [] if own else ["nsenter", f"--user={namespace}", "--setuid=0", "--setgid=0"]
    return subprocess.run([*enter, "sh", "-c", command], capture_output=True, check=False).returncode == 0


def test_ids_are_shared_with_nobody(hosts: Hosts) -> None:
    def used(box: Box) -> set[int]:
        first, base, count = map(int, box.run("cat /proc/self/uid_map").split())
        assert (first, count) == (0, 65536)
        return set(range(base, base + count))

    own = used(hosts.ordinary)
    assert 0 not in own
    assert not own & used(hosts.hostile)
    assert Path(f"/proc/{init_of(hosts.ordinary)}").stat().st_uid == min(own)


def test_links_of_an_image_lead_nowhere_on_the_machine(hosts: Hosts, victim: Path) -> None:
    other = hosts.hostile
    names = (*INJECTED, CERTIFICATES, ENVIRONMENT)
    present = other.run(f"cd / && for f in {' '.join(names)}; do test -s $f && echo $f; done; true").split()
    ca = "etc/systemd/system.conf.d/50-cloud-ca.conf"
    # The other files are only for images that were made elsewhere.
    assert {"etc/resolv.conf", "etc/hostname", ca, CERTIFICATES, ENVIRONMENT} <= set(present)
    image = other.api.create_image(InstanceId=other.instance_id, Name="made of hostile", NoReboot=True)["ImageId"]
    other.await_image(image)
    assert {path.read_text() for path in victim.iterdir()} == {VICTIM}
    assert succeeds(other, "true"), "the host did not go on after the copy of its disk"


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("sysctl -qw net.ipv4.ip_forward=1 && cat /proc/sys/net/ipv4/ip_forward", "1"),
        ("nft add table ip probe && nft delete table ip probe && echo done", "done"),
        ("ip link add probe0 type veth && ip link del probe0 && echo done", "done"),
        ("mkdir -p /mnt/t && mount -t tmpfs t /mnt/t && umount /mnt/t && echo done", "done"),
        ("modprobe -q overlay && modprobe br_netfilter && echo done", "done"),
        ("su -s /bin/sh nobody -c 'ping -c 1 -W 5 169.254.169.253 >/dev/null && echo done'", "done"),
        ("stat -c %U:%G /root /usr/bin/sudo /etc/passwd | sort -u", "root:root"),
        ("find / -xdev \\( -nouser -o -nogroup \\) | head", ""),
        ("systemctl --failed --no-legend", ""),
    ],
)
def test_a_host_works_as_on_ec2(command: str, expected: str, hosts: Hosts) -> None:
    assert hosts.ordinary.run(command).strip() == expected


def test_a_host_has_its_own_table_of_connections_if_the_kernel_can_give_one(hosts: Hosts) -> None:
    size = hosts.ordinary.run("cat /proc/sys/net/ipv4/tcp_ehash_entries || true").strip()  # negative if it is shared
    assert size.isdigit() == Path("/proc/sys/net/ipv4/tcp_child_ehash_entries").exists()


ZONES = """\
#cloud-config
timezone: Asia/Tokyo
runcmd:
  - set -e
  - date +%Z > /run/zones
  - timedatectl set-timezone Asia/Kolkata
  - date +%Z >> /run/zones
"""


def machine_zone() -> tuple[bytes, Path]:
    """Return the machine's time zone as its kernel and its programs know it."""
    zone = ctypes.create_string_buffer(8)
    number = {"x86_64": 96, "aarch64": 169}[os.uname().machine]
    # gettimeofday(2); the function of glibc does not ask for the zone.
    assert ctypes.CDLL(None).syscall(number, None, zone) == 0
    return zone.raw, Path("/etc/localtime").resolve()


def test_a_host_sets_its_own_time_zone_and_not_the_machines(box: Box, launch: Launch) -> None:
    assert not succeeds(box, may(CAPABILITIES["the clock"]))  # with it, a new zone could shift the machine's clock
    zone, offset = machine_zone(), time.time() - time.monotonic()
    with launch(UserData=ZONES) as other:
        other.await_user_data()
        assert other.run("cat /run/zones").split() == ["JST", "IST"]
    assert machine_zone() == zone
    assert abs(time.time() - time.monotonic() - offset) < 60
