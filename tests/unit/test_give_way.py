"""The unit tests give way only while a suite of the same checkout has a cluster."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import give_way
import pytest

WAITING = [sys.executable, "-c", "input()"]


@pytest.fixture
def process() -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(WAITING, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL) as started:
        yield started


def test_only_a_cloud_of_these_environments_counts(tmp_path: Path, process: subprocess.Popen[bytes]) -> None:
    (tmp_path / "cloud-0").mkdir()
    (tmp_path / "cloud-0/cloud.json").write_text(json.dumps({"warden_pid": os.getpid()}))
    own = Path(Path("/proc/self/cmdline").read_text().partition("\0")[0]).parent
    assert (give_way.has_own_cloud(tmp_path, own), give_way.has_own_cloud(tmp_path, tmp_path)) == (True, False)
    process.kill()
    process.wait()
    (tmp_path / "cloud-0/cloud.json").write_text(json.dumps({"warden_pid": process.pid}))
    assert not give_way.has_own_cloud(tmp_path, own)


def test_the_priority_follows_the_clusters(process: subprocess.Popen[bytes], monkeypatch: pytest.MonkeyPatch) -> None:
    clusters, values = [False, True, False, False, False], list[int]()
    monkeypatch.setattr(os, "getpriority", lambda *_: 0)
    monkeypatch.setattr(give_way, "set_nice", lambda pid, nice: values.append(nice))

    def has_cluster() -> bool:
        if not clusters:
            process.kill()
        return bool(clusters and clusters.pop(0))

    give_way.watch(process.pid, has_cluster, 0.001)
    assert values == [give_way.NICE, 0, 0]


def test_it_reaches_the_workers(process: subprocess.Popen[bytes]) -> None:
    assert {os.getpid(), process.pid} <= set(give_way.threads_of(os.getpid()))
