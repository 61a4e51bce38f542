"""What a machine lacks is told all at once, each with its remedy, before anything is made."""

import ctypes
import os
import re
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.labs.api_lab import AMI, cloud_lab

from nomad_testkit import Example
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.control import FIRST_OPERATIONS
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.errors import DeployError, PreflightError
from nomad_testkit.settings import Settings
from nomad_testkit.targets import open_target
from nomad_testkit.targets.embedded import capacity, image_builder
from nomad_testkit.targets.embedded.target import EmbeddedTarget, preflight


@pytest.fixture(autouse=True)
def _agents_can_be_had(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without Go, the search for them would ask the release site and conda-forge."""
    monkeypatch.setattr("nomad_testkit.targets.embedded.target.missing_agents", lambda *_, **__: [])


def test_all_that_is_missing_is_listed_with_its_remedy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    (sbin := tmp_path / "sbin").mkdir()
    (sbin / "nft").touch(mode=0o755)
    monkeypatch.setattr("nomad_testkit.programs._ELSEWHERE", (str(sbin),))
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    listed = "\n".join(str(one) for one in preflight(Settings(), Cache(tmp_path / "cache")))
    for what, remedy in (
        ("systemd-nspawn", "apt-get install systemd-container"),
        ("nft", f"add {sbin} to PATH"),
        ("mmdebstrap", "apt-get install mmdebstrap"),
        ("root", "run the same command with sudo"),
    ):
        assert any(what in line and remedy in line for line in listed.splitlines()), listed


MEMORY = "MemTotal:        2000000 kB\nMemAvailable:    1638400 kB\n"


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str, str], None]:
    """Give a function that says what the machine has of memory and of inotify instances, of which none are in use."""

    def has(memory: str, inotify: str) -> None:
        for name, text in (("MEMORY", memory), ("INOTIFY", inotify)):
            (tmp_path / name).write_text(text)
            monkeypatch.setattr(capacity, name, tmp_path / name)
        monkeypatch.setattr(capacity, "inotify_in_use", lambda: 6)
        monkeypatch.setattr(capacity, "_PROCESSES", tmp_path)

    return has


@pytest.mark.parametrize(
    ("memory", "inotify", "hosts", "limit"),
    [
        (MEMORY, "128\n", 20, "memory left (1600 MiB, of which a host takes 80)"),
        (MEMORY, "36\n", 7, "fs.inotify.max_user_instances is 36, 6 are in use, a host takes 4"),
        (MEMORY, "5\n", 0, "fs.inotify.max_user_instances is 5, 6 are in use"),
        ("", "128\n", 30, "fs.inotify.max_user_instances is 128"),
    ],
)
def test_the_limit_that_is_reached_first_says_how_many_hosts_fit(
    machine: Callable[[str, str], None], memory: str, inotify: str, hosts: int, limit: str
) -> None:
    machine(memory, inotify)
    found = EmbeddedTarget.most_hosts(None)  # type: ignore[arg-type]
    assert found is not None
    assert found.hosts == hosts
    assert limit in found.limit


@pytest.mark.parametrize(
    ("mount", "own", "files"),
    [
        ("cgroup2 none rw", "0::/job/step", ("memory.max", "max", "memory.current", "")),
        (
            "cgroup none rw,memory",
            "4:memory:/job/step",
            ("memory.limit_in_bytes", "9223372036854771712", "memory.usage_in_bytes", "total_"),
        ),
    ],
)
@pytest.mark.parametrize(("limit", "left"), [(1000, 700), (4000, 1600), (200, 0)])
def test_a_cgroup_above_this_process_limits_the_memory(
    machine: Callable[[str, str], None], tmp_path: Path, mount: str, own: str, files: Any, limit: int, left: int
) -> None:
    machine(MEMORY, "128")
    limit_file, unlimited, usage, prefix = files
    texts = {
        "self/mountinfo": f"1 0 0:1 / {tmp_path}/cgroup rw - {mount}",
        "self/cgroup": own,
        f"cgroup/job/step/{limit_file}": unlimited,
        f"cgroup/job/{limit_file}": str(limit << 20),
        f"cgroup/job/{usage}": str(900 << 20),
        "cgroup/job/memory.stat": f"{prefix}active_file {200 << 20}\n{prefix}inactive_file {400 << 20}",
    }
    for name, text in texts.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert capacity.available_memory() == left << 20


def test_a_machine_without_these_files_sets_no_limit(machine: Callable[[str, str], None], tmp_path: Path) -> None:
    machine("", "many")
    assert EmbeddedTarget.most_hosts(None) is None  # type: ignore[arg-type]
    for name in ("MEMORY", "INOTIFY"):
        (tmp_path / name).unlink()
    assert EmbeddedTarget.most_hosts(None) is None  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("memory", "inotify", "what"),
    [
        ("MemAvailable: 81919 kB\n", "128", "room for a single host: memory left (80 MiB"),
        (MEMORY, "9", "room for a single host: inotify instances left"),
    ],
)
def test_nothing_starts_where_not_one_host_fits(
    machine: Callable[[str, str], None],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    memory: str,
    inotify: str,
    what: str,
) -> None:
    machine(memory, inotify)
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(image_builder, "base", lambda *_: pytest.fail("it began"))
    with (
        pytest.raises(PreflightError, match=re.escape(what)),
        EmbeddedTarget.open(Settings(), progress=print),
    ):
        pass


def test_a_disk_that_is_full_is_named_with_what_would_be_written_there(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.setattr(capacity, "free_bytes", lambda path: 2**40 if path.name == "artifacts" else 10 * 2**20)
    listed = "\n".join(
        str(one) for one in preflight(Settings(artifacts=tmp_path / "artifacts"), Cache(tmp_path / "cache"))
    )
    assert f"64 MiB free for runs in {tmp_path / 'state'}, found 10 MiB: free some there" in listed
    assert f"1024 MiB free for images in {tmp_path / 'cache'}, found 10 MiB" in listed
    assert "evidence" not in listed


def test_the_inotify_instances_of_this_machine_are_counted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / str(os.getpid())).symlink_to(capacity._PROCESSES / str(os.getpid()))
    monkeypatch.setattr(capacity, "_PROCESSES", tmp_path)  # a cluster that ends meanwhile frees dozens
    libc = ctypes.CDLL(None, use_errno=True)
    before, made = capacity.inotify_in_use(), [libc.inotify_init1(os.O_CLOEXEC) for _ in range(40)]
    try:
        assert min(made) >= 0
        assert capacity.inotify_in_use() == before + 40
    finally:
        for descriptor in made:
            os.close(descriptor)


def test_those_of_hosts_count_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for pid in ("7", "8"):
        (tmp_path / pid / "fd").mkdir(parents=True)
        (tmp_path / pid / "fd/3").symlink_to("anon_inode:inotify")
    monkeypatch.setattr(capacity, "_PROCESSES", tmp_path)
    monkeypatch.setattr(os, "geteuid", lambda: -1)
    monkeypatch.setattr(capacity, "is_of_a_host", lambda owner: owner == os.getuid())
    assert capacity.inotify_in_use() == 2
    monkeypatch.setattr(capacity, "is_of_a_host", lambda owner: False)
    assert capacity.inotify_in_use() == 0


def test_programs_are_kept_from_aws_with_a_cloud_of_the_first_release_too(tmp_path: Path) -> None:
    ec2 = object.__new__(EmbeddedEc2)
    vars(ec2).update(
        region="us-east-1", endpoint_url="http://127.31.255.254", state_dir=tmp_path, _operations=FIRST_OPERATIONS
    )
    with EmbeddedTarget(ec2, own_image="").in_place_of_aws() as variables:
        assert "@127.0.0.1:" in variables["HTTPS_PROXY"]


def test_an_unknown_ami_is_explained() -> None:
    with cloud_lab() as lab:
        ec2: Any = SimpleNamespace(region=lab.region, machine_address="169.254.253.1", client=lab.client)
        with pytest.raises(DeployError, match=r"no image ami-0abc0abc .*ami list.*export-image.*ami import"):
            EmbeddedTarget(ec2, own_image=AMI, ami="ami-0abc0abc").image(Example.load("consul-cluster"))


def test_options_that_the_cloud_of_an_earlier_build_cannot_take_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nomad_testkit.targets.home_of", lambda ami: {"name": "embedded"})
    said: list[str] = []
    options = {"nomad_ami": AMI, "nomad_machine_ports": "5000", "nomad_egress": "true"}
    open_target(Settings.load(options=options, environ={}), progress=said.append)
    assert said[0].startswith("no effect: option --nomad-machine-ports, option --nomad-egress. ")
