import os
import re
from pathlib import Path

import pytest

from nomad_testkit.ec2.machines import sizes as module
from nomad_testkit.ec2.machines.sizes import HostSize, HostSizes
from nomad_testkit.ec2.machines.spec import Size
from nomad_testkit.errors import MachineError

MIB = 1 << 20


@pytest.mark.parametrize(
    ("limit", "usage", "keys"),
    [
        ("memory.max", "memory.current", ("anon", "shmem", "file")),
        ("memory.limit_in_bytes", "memory.usage_in_bytes", ("total_rss", "total_shmem", "total_cache")),
    ],
    ids=["version 2", "version 1"],
)
def test_a_host_is_limited_by_either_version_of_cgroups(
    limit: str, usage: str, keys: tuple[str, str, str], tmp_path: Path
) -> None:
    host, cgroup = tmp_path / "host", tmp_path / "cgroup"
    (host / "disk").mkdir(parents=True)
    cgroup.mkdir()
    for name in (limit, usage):
        (cgroup / name).write_text("0")
    size = HostSize(Size(1024, 1), [min(os.sched_getaffinity(0))], host, {host})

    with pytest.raises(MachineError, match="do not limit memory"):
        size.apply([tmp_path])

    def limited(anonymous: int) -> tuple[int, str]:
        stat = zip(keys, (anonymous * MIB, 0, 100 * MIB), strict=True)
        (cgroup / "memory.stat").write_text("".join(f"{key} {value}\n" for key, value in stat))
        size.apply([cgroup])
        return int((cgroup / limit).read_text()), (host / "meminfo").read_text()

    disk = os.statvfs(host)
    most, shown = limited(200)
    assert most == 1024 * MIB + disk.f_blocks * disk.f_frsize
    assert f"MemAvailable: {824 * 1024:>14} kB" in shown
    assert f"Cached:       {100 * 1024:>14} kB" in shown
    assert limited(1100)[0] < most
    # As the kernel refuses a limit below the usage, which rises all the time.
    (cgroup / limit).unlink()
    (cgroup / limit).mkdir()
    size.refresh()
    (cgroup / limit).rmdir()
    size.refresh()
    assert int((cgroup / limit).read_text()) < most


def test_version_1_limits_the_time_and_not_the_choice_of_processors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """There the host could otherwise not give its own cpusets the first processor, the only one that it sees."""
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1, 2, 3})
    files = {"cpuset.cpus": "0-3", "cpu.cfs_quota_us": "-1", "cpu.cfs_period_us": "100000"}
    limits = {}
    for version, others in {"1": {}, "2": {"cgroup.controllers": "cpuset"}}.items():
        folder = tmp_path / version
        folder.mkdir()
        for name, text in (files | others).items():
            (folder / name).write_text(text)
        with pytest.raises(MachineError, match="do not limit memory"):  # which comes after the processors
            HostSize(Size(1024, 2), [1, 3], folder, set()).apply([folder])
        limits[version] = [(folder / name).read_text() for name in files]
    assert limits == {"1": ["0-3", "200000", "100000"], "2": ["1,3", "-1", "100000"]}


def test_hosts_get_the_first_processors_or_none_of_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(6)))
    sizes = HostSizes()
    chosen = []
    for number, count in enumerate([1, 2, 1, 2, 4, 1, 8, 1]):
        folder = tmp_path / str(number)
        folder.mkdir()
        chosen.append(sizes.take(Size(1024, count), folder, set()).processors)
    assert chosen == ["0", "2,3", "4", "0,1", "0,1,2,3", "4", "0,1,2,3,4,5", "0"]


APPLE_SILICON = (
    "BogoMIPS\t: 48.00\nFeatures\t: fp asimd evtstrm aes pmull sha1 sha2 crc32 atomics\nCPU implementer\t: 0x61\n"
    "CPU architecture: 8\nCPU variant\t: 0x0\nCPU part\t: 0x000\nCPU revision\t: 0\n"
)


@pytest.mark.parametrize(
    ("stanza", "cpufreq", "mhz", "in_sysfs"),
    [
        (APPLE_SILICON, "", 2600, []),
        ("cpu MHz\t\t: 1995.312\n", "", 2600, []),
        ("cpu MHz\t\t: 3243.700\n", "", 3244, []),
        (APPLE_SILICON, "1800000", 2600, [2600000, 2600000]),
    ],
    ids=["no speed", "slower", "faster", "slower by its driver"],
)
def test_a_host_has_at_least_the_speed_of_its_type(
    stanza: str, cpufreq: str, mhz: int, in_sysfs: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "machine").write_text("".join(f"processor\t: {number}\n{stanza}\n" for number in range(4)))
    (tmp_path / "cpuinfo_max_freq").write_text(cpufreq)
    monkeypatch.setattr(module, "_CPUINFO", tmp_path / "machine")
    monkeypatch.setattr(module, "_CPUFREQ", tmp_path)
    monkeypatch.setattr(module, "show_files", lambda *_: None)

    def speeds() -> list[float]:
        return list(map(float, re.findall(r"(?m)^cpu MHz\t\t: (.*)", (tmp_path / "cpuinfo").read_text())))

    HostSize(Size(1024, 2, 2600), [2, 3], tmp_path, set())
    assert speeds() == [mhz] * 2
    assert [int(file.read_text()) for file in tmp_path.glob("cpu/cpu[01]/cpufreq/base_frequency")] == in_sysfs
    module.show_speed(1, Size(1024, 2, 2600), tmp_path)
    assert speeds() == [mhz] * 4
