"""The script that archives a release adds all or nothing, and nothing of this machine."""

import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.archive import archive_release
from support.archive.release_leaks import leaks, paths_in, scrub
from support.commits import commit_all, save

from nomad_testkit.ec2.vpc.certificates import CertificateAuthority

VERSIONS = {"pyproject.toml": '[project]\nversion = "{}"\n', "nomad_testkit/__init__.py": '__version__ = "{}"\n'}


def build(commit: str, work: Path, out: Path) -> None:
    for name in ("commit", *archive_release.PROMISED):
        (out / name).write_text("released\n")


def set_version(version: str) -> None:
    save({name: text.format(version) for name, text in VERSIONS.items()})


def changes() -> bytes:
    return subprocess.check_output(["git", "status", "--porcelain"])


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A repository at release 0.9, whose archive is built without hosts."""
    monkeypatch.chdir(tmp_path)
    set_version("0.9.0")
    save({"releases/surface.txt": "", "releases/commands.txt": "", "releases/0.8/commit": ""})
    commit_all(tmp_path)
    for name, value in {"CHECKOUT": tmp_path, "ARCHIVE": tmp_path / "releases", "build": build}.items():
        monkeypatch.setattr(archive_release, name, value)


@pytest.mark.parametrize(("before", "after"), [("0.9.0", "0.10.0"), ("1.0.0", "1.0.0")])
def test_the_next_version_is_set_unless_it_is_already(checkout: None, before: str, after: str) -> None:
    set_version(before)
    archive_release.main("0.9", "HEAD")
    assert [Path(name).read_text() for name in VERSIONS] == [text.format(after) for text in VERSIONS.values()]
    written = {str(file) for file in Path("releases").rglob("*") if file.is_file() and file.read_text()}
    assert written == {"releases/0.9/commit", "releases/commands.txt", "releases/surface.txt"}


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("v0.9 HEAD", "expected the number of a release"),
        ("0.8 HEAD", "never edited"),
        ("0.9 nowhere", "nowhere is not a commit"),
        ("0.10 HEAD", "expected version 0.10 .* found 0.9.0"),
    ],
)
def test_bad_input_is_refused(checkout: None, words: str, message: str) -> None:
    with pytest.raises(SystemExit, match=message):
        archive_release.main(*words.split())
    assert not changes()


@pytest.mark.parametrize("step", ["support.archive.archive_release.build", "pathlib.Path.rename"])
def test_an_interruption_leaves_nothing(checkout: None, step: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(step, Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        archive_release.main("0.9", "HEAD")
    assert not changes()


def test_paths_are_replaced_or_reported(tmp_path: Path) -> None:
    places = {Path("/src"): "/srv", Path("/src/cache"): "/srv/.cache"}
    (tmp_path / "run.json").write_text("file:///src/queue /src/cache/a /usr/src")
    (tmp_path / "history").write_text("\0passed/src/a")
    scrub(tmp_path, places)
    assert (tmp_path / "run.json").read_text() == "file:///srv/queue /srv/.cache/a /usr/src"
    assert list(paths_in(tmp_path, places)) == ["history has the path /src"]


def test_secrets_and_unknown_hosts_are_reported(tmp_path: Path) -> None:
    (tmp_path / "key").write_text(CertificateAuthority("a CA").issue(["a"], []).key_pem)
    (tmp_path / "mirror").write_text("deb https://packages.corp.example/debian\nhttp://10.1.2.3:3128")
    (tmp_path / "sound").write_text(f"https://public.example/a http://172.31.0.4:4646 AKIA{'7Q' * 8}")
    scrub(tmp_path, {})
    assert {line.partition(":")[0] for line in leaks(tmp_path, {"public.example"})} == {
        "key has a secret",
        "mirror has the host 10.1.2.3",
        "mirror has the host packages.corp.example",
    }
