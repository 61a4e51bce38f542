"""The search for leftovers finds one of each kind that a test plants, and no longer finds what is removed.

Other things may come and go on the machine meanwhile, so only the plants count.
"""

import socket
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support import machine_state
from support.eventually import eventually
from support.machine_state import MachineState

from nomad_testkit.ec2.machines.cgroups import CgroupTree
from nomad_testkit.wait import Deadline

MARK = uuid.uuid4().hex[:6]
NAME = f"nomad-testkit-planted-{MARK}"
LINK = f"nt{MARK}"
"""Short, because the name of a link has at most 15 characters."""
ADDRESS = f"198.18.{int(MARK[:2], 16)}.{int(MARK[2:4], 16)}"
"""An address for benchmarks (RFC 2544), which nobody routes."""
PLANTS = {
    "mounts": (f"mount -t tmpfs {NAME} .", "umount -l .", f" - tmpfs {NAME} "),
    "namespaces": (f"ip netns add {NAME}", f"ip netns del {NAME}", NAME),
    "links": (f"ip link add {LINK} type veth peer name {LINK}p", f"ip link del {LINK}", LINK),
    "addresses": (f"ip addr add {ADDRESS}/32 dev lo", f"ip addr del {ADDRESS}/32 dev lo", f"inet {ADDRESS}/32"),
    "routes": (f"ip route add blackhole {ADDRESS}", f"ip route del blackhole {ADDRESS}", f"-4 blackhole {ADDRESS}"),
    "rules": (f"ip rule add from {ADDRESS} table main", f"ip rule del from {ADDRESS}", f"from {ADDRESS} lookup main"),
    "nftables": (f"nft add table ip {LINK}", f"nft delete table ip {LINK}", f"table ip {LINK} "),
    "files": (f"touch /tmp/{NAME}", f"rm /tmp/{NAME}", f"/tmp/{NAME}"),
}
"""By the field of MachineState: the commands that plant and remove, and the words that identify the plant."""


@contextmanager
def planted(folder: Path) -> Iterator[dict[str, str]]:
    """Plant something of every kind, and yield the words that identify each."""
    tree, process = CgroupTree(NAME), [sys.executable, "-c", "input()", NAME]
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        subprocess.Popen(process, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL),
    ):
        tree.create()
        try:
            for make, _, _ in PLANTS.values():
                subprocess.run(["sh", "-c", make], cwd=folder, check=True)
            own = {"processes": NAME, "cgroups": NAME, "listeners": f" 127.0.0.1:{listener.getsockname()[1]}"}
            yield own | {field: words for field, (_, _, words) in PLANTS.items()}
        finally:
            for _, remove, _ in PLANTS.values():
                subprocess.run(["sh", "-c", remove], cwd=folder, check=False)
            tree.destroy(Deadline.after(60))


def test_leftovers_of_every_kind_are_found(tmp_path: Path) -> None:
    before = MachineState.take()

    def seen() -> set[str]:
        left = MachineState.take().left_since(before)
        return {field for field, words in plants.items() if any(words in one for one in left.get(field, ()))}

    with planted(tmp_path) as plants:
        assert plants.keys() == MachineState.__dataclass_fields__.keys()
        # A new process has the command line of its parent until it executes its program.
        eventually("all plants to be found", seen, plants.keys().__eq__)
    eventually("all plants to be gone", seen, lambda found: not found)


def test_the_fixture_fails_a_test_that_leaves_something(pytester: pytest.Pytester) -> None:
    own = (Path(__file__).parents[2] / "conftest.py").read_text()
    patient = "seconds: float = 60"
    assert patient in own
    pytester.makeconftest(own.replace(patient, "seconds: float = 0.5"))
    pytester.makeini(f"[pytest]\nmarkers = alone\npythonpath = {Path(machine_state.__file__).parents[1]}")
    planted = Path("/tmp", NAME)
    pytester.makepyfile(f"def test_it(nothing_left): open({str(planted)!r}, 'w').close()")
    try:
        ran = pytester.runpytest_subprocess("-p", "no:cacheprovider")
    finally:
        planted.unlink()
    ran.assert_outcomes(passed=1, errors=1)
    assert str(planted) in ran.stdout.str()
