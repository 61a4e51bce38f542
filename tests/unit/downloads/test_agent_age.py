"""The line that says how far a default agent is behind."""

import json
import os
from collections.abc import Callable
from pathlib import Path

import pytest
from support.fakes.file_site import FileSite

from nomad_testkit.downloads.agents import age, release
from nomad_testkit.settings import Settings

NewRun = Callable[..., list[str]]
INDEX = "/nomad/index.json"


@pytest.fixture
def new_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> NewRun:
    """Return a function that gives the lines of a process that reports twice."""
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(tmp_path))

    def new_run(**options: str) -> list[str]:
        monkeypatch.setattr(age, "_reported", set())
        lines: list[str] = []
        for _ in range(2):
            age.report_age(Settings.load(options=options), lines.append)
        return [line.partition(";")[0] for line in lines]

    return new_run


def index(versions: str) -> bytes:
    return json.dumps({"versions": dict.fromkeys(versions.split())}).encode()


@pytest.mark.parametrize(
    ("content", "distance"),
    [
        (index("1.9.7 1.11.4 2.0.0 2.0.5 2.1.0 2.2.0-rc.1"), "2 feature releases behind the latest, 2.1.0"),
        (index("1.11.3 1.11.10 1.11.11+ent"), "1 patch release behind the latest, 1.11.10"),
        (index("1.9.7 1.11.3"), None),
        (b"<html>", None),
        (b'{"versions": [1]}', None),
    ],
)
def test_it_is_said_once(site: FileSite, new_run: NewRun, content: bytes, distance: str | None) -> None:
    site.files[INDEX] = content
    assert new_run() == ([f"the default Nomad 1.11.3 is {distance}"] if distance else [])


def test_a_chosen_version_and_an_unreachable_site_get_no_line(
    site: FileSite, new_run: NewRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.files[INDEX] = index("2.0.0")
    assert new_run(nomad_nomad_version="1.11.3") == []
    monkeypatch.setenv(release.SITE_VARIABLE, "http://127.0.0.1:1")
    assert new_run() == []


def test_the_site_is_queried_once_a_day(site: FileSite, new_run: NewRun, tmp_path: Path) -> None:
    site.files[INDEX] = index("2.0.0")
    first = new_run()
    site.files[INDEX] = index("2.0.1")
    assert new_run() == first
    for file in tmp_path.glob("*.txt"):
        os.utime(file, (0, 0))
    assert new_run()[0].endswith("2.0.1")
