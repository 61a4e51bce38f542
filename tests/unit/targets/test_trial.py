"""When this machine is tried out, and what is said if no host boots on it."""

import platform
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.errors import Ec2Error, PreflightError
from nomad_testkit.targets.embedded import trial

IMAGE = LocalImage("ami-1", "debian", ())


@pytest.fixture
def tries(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The images that were tried; no host boots."""
    tried: list[str] = []

    class Host:
        ssh = None

        def __init__(self, image: LocalImage, **_: object) -> None:
            tried.append(image.image_id)

        def __enter__(self) -> Any:
            return self

        def __exit__(self, *_: object) -> None:
            pass

    monkeypatch.setattr(trial, "single_host", Host)
    monkeypatch.setattr(trial, "_first_failure", lambda ssh: None)
    return tried


def test_a_machine_is_tried_out_once_for_each_kernel(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tries: list[str]
) -> None:
    said: list[str] = []

    def prove() -> None:
        trial.prove_once(Cache(tmp_path), IMAGE, region="us-east-1", progress=said.append)

    prove()
    prove()
    assert tries == ["ami-1"]
    assert said == ["trying out this machine with one host and one task, about 10 s"]
    monkeypatch.setattr(platform, "release", lambda: "9.9.9")
    prove()
    assert len(tries) == 2


@pytest.mark.parametrize(
    ("mounts", "words"),
    [
        ([], "cgroups: mount them"),
        ([["/sys/fs/cgroup", "cgroup2", "ro,nosuid"]], "found /sys/fs/cgroup mounted read-only): mount them writable"),
        ([["/sys/fs/cgroup", "cgroup2", "rw,nosuid"]], "(status 1: Operation not permitted): compare it with"),
    ],
)
def test_the_cause_is_named_if_no_host_boots(
    mounts: list[list[str]], words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise Ec2Error("its console ends with:\nstatus 1: Operation not permitted")

    monkeypatch.setattr(trial, "single_host", fail)
    monkeypatch.setattr(trial, "_mounts", lambda: mounts)
    for _ in range(2):  # a failure is not remembered
        with pytest.raises(PreflightError) as caught:
            trial.prove_once(Cache(tmp_path), IMAGE, region="us-east-1", progress=print)
        assert words in str(caught.value)
