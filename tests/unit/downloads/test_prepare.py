"""What a first deployment needs is made at the same time, and nothing is made twice."""

import importlib.metadata
import math
import venv
from collections.abc import Callable
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from support.eventually import SECONDS
from support.fakes.fake_conda import FakeConda
from support.fakes.fake_releases import program, publish
from support.fakes.file_site import FileSite

from nomad_testkit import setup
from nomad_testkit.downloads import base_image, prepare
from nomad_testkit.downloads.agents import sources
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.settings import Settings

SETTINGS = Settings(consul_version="1.16.3", nomad_version="1.11.3")


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[str]:
    """Record what is made; only Consul is built by Go, which takes its time."""
    steps: list[str] = []

    def get_agent(name: str, *_: object, meanwhile: Callable[[], None], **__: object) -> None:
        steps.append(f"{name} begins")
        if name == "consul":
            meanwhile()
        steps.append(f"{name} ends")

    monkeypatch.setattr(sources, "get_agent", get_agent)
    monkeypatch.setattr(sources, "next_source", lambda name, *_, **__: "build" if name == "consul" else "release")
    monkeypatch.setattr(base_image, "base_image", lambda *_: steps.append("base image"))
    return steps


def test_everything_else_is_made_while_go_builds(steps: list[str], tmp_path: Path) -> None:
    lines: list[str] = []
    prepare.make_missing(SETTINGS, cache=Cache(tmp_path), progress=lines.append)
    assert steps == ["consul begins", "nomad begins", "nomad ends", "base image", "consul ends"]
    assert "consul 1.16.3, built by Go (about " in lines[0]
    assert "nomad 1.11.3, downloaded (about 10 s); the base image (about 40 s)" in lines[0]


@pytest.mark.parametrize(("pause", "shown"), [(math.inf, 0), (0, 2)])
def test_steps_are_shown_now_and_then_and_all_are_logged(
    pause: float, shown: int, steps: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    said = ["making the base image from https://me:hunter22secret@mirror", "base image: one", "base image: two"]
    monkeypatch.setattr(base_image, "base_image", lambda _, progress: [progress(line) for line in said])
    monkeypatch.setattr(prepare, "_STEP_SECONDS", pause)
    lines: list[str] = []
    prepare.make_missing(SETTINGS, cache=Cache(tmp_path), progress=lines.append)
    assert (lines[1], len(lines)) == (f"the details are in {tmp_path / 'prepare.log'}", 3 + shown)
    logged = (tmp_path / "prepare.log").read_text()
    assert [line in logged for line in said] == [False, True, True]
    assert "making the base image" in logged


def test_only_the_first_of_two_processes_announces_the_work(steps: list[str], tmp_path: Path) -> None:
    def announce_and_start_another(line: str) -> None:
        lines.append(line)
        prepare.make_missing(SETTINGS, cache=Cache(tmp_path), progress=lines.append)

    lines: list[str] = []
    prepare.make_missing(SETTINGS, cache=Cache(tmp_path), progress=announce_and_start_another)
    assert [line.split()[0] for line in lines] == ["making", "the"]


def test_an_error_ends_everything(steps: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(base_image, "base_image", interrupted)
    with pytest.raises(KeyboardInterrupt):
        prepare.make_missing(SETTINGS, cache=Cache(tmp_path), progress=print)
    assert steps == ["consul begins", "nomad begins", "nomad ends"]


def test_what_is_there_is_not_made(steps: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sources, "next_source", lambda *_, **__: None)
    monkeypatch.setattr(Cache, "find", lambda *_: tmp_path)
    assert prepare.work_left(SETTINGS, cache=Cache(tmp_path)) == []
    prepare.make_missing(SETTINGS, cache=Cache(tmp_path), progress=print)
    assert steps == []


def tox_environment(folder: Path) -> Path:
    """Make a virtual environment with only what `setup` installs by name beside tox, linked from this environment."""
    venv.create(folder, symlinks=True)
    (packages,) = folder.glob("lib/*/site-packages")
    wanted = [Requirement(line) for line in setup.TOX if not line.startswith("tox")]
    for requirement in wanted:
        installed = importlib.metadata.distribution(requirement.name)
        assert installed.version in requirement.specifier
        for name in {file.parts[0] for file in installed.files or ()} - {"..", "__pycache__"}:
            (packages / name).symlink_to(str(installed.locate_file(name)))
        needed = map(Requirement, installed.requires or ())
        wanted += [one for one in needed if one not in wanted and (one.marker is None or one.marker.evaluate())]
    return folder


def test_the_early_build_fills_an_empty_cache_from_the_environment_of_tox(
    site: FileSite, conda: FakeConda, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    publish(site, "consul", SETTINGS.consul_version, program(f"Consul v{SETTINGS.consul_version}\n"))
    (tmp_path / "packed").write_bytes(program(f"Nomad v{SETTINGS.nomad_version}\n"))
    conda.answers(f"install -D -m 755 '{tmp_path}/packed' \"$prefix/bin/nomad\"")
    mmdebstrap = conda.path.with_name("mmdebstrap")
    mmdebstrap.write_text("#!/bin/sh\necho 'I: success' >&2\n")
    mmdebstrap.chmod(0o755)
    for name in ("consul_version", "nomad_version"):
        monkeypatch.setenv(f"NOMAD_TESTKIT_{name.upper()}", getattr(SETTINGS, name))
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv(base_image.MIRROR_VARIABLE, site.url)
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.chdir(Path(setup.__file__).parents[1])  # the checkout
    started = setup.start_preparation(tox_environment(tmp_path / "tox"))
    assert started is not None
    status = started.wait(SECONDS)
    printed = capfd.readouterr()
    assert (status, printed.err) == (0, "")
    assert printed.out.startswith("nomad_testkit: making what is needed once")
    assert prepare.work_left(SETTINGS, cache=Cache()) == []
