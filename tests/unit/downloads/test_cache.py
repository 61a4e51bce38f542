"""The cache makes each entry once, completely or not at all, and checks it before use."""

import json
import logging
import os
import stat
import subprocess
import sys
import textwrap
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import CacheError

KEY = {"name": "consul", "version": "1.14.0"}


class Maker:
    """Fills an entry, and counts its calls."""

    def __init__(self) -> None:
        self.calls = 0

    def __call__(self, content: Path) -> None:
        self.calls += 1
        (content / "bin").mkdir()
        (content / "bin" / "agent").write_bytes(b"x" * 1000)
        (content / "link").symlink_to("nowhere")
        os.mkfifo(content / "pipe")


@pytest.fixture
def cache(tmp_path: Path) -> Cache:
    return Cache(tmp_path / "cache")


@pytest.fixture
def maker() -> Maker:
    return Maker()


def test_an_entry_is_made_once(cache: Cache, maker: Maker) -> None:
    assert cache.find("agents", KEY) is None
    first = cache.get("agents", KEY, maker)
    assert cache.get("agents", KEY, maker) == first == cache.find("agents", KEY)
    assert (first / "bin" / "agent").read_bytes() == b"x" * 1000
    assert maker.calls == 1
    assert first.name == "content"
    assert first.parent.name.startswith("consul-1.14.0-")
    assert first.parent.parent == cache.root / "agents"


def test_another_key_is_another_entry_whatever_its_order(cache: Cache, maker: Maker) -> None:
    assert cache.get("agents", KEY, maker) == cache.get("agents", dict(reversed(KEY.items())), maker)
    assert cache.get("agents", KEY, maker) != cache.get("agents", {**KEY, "version": "1.14.1"}, maker)
    # Equal values under other names make another entry too.
    assert cache.get("agents", {"a": "x-y"}, maker) != cache.get("agents", {"a": "x", "b": "y"}, maker)
    assert maker.calls == 4


def test_an_entry_is_private_and_its_content_fit_for_a_root_folder(cache: Cache, maker: Maker) -> None:
    for umask in (0o022, 0o077):
        before = os.umask(umask)
        try:
            content = cache.get("agents", {"umask": oct(umask)}, maker)
        finally:
            os.umask(before)
        assert [stat.S_IMODE(path.stat().st_mode) for path in (content.parent, content)] == [0o700, 0o755]


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        ("truncate -s 999 bin/agent", "bin/agent has 999 bytes, made with 1000"),
        ("rm bin/agent", "bin/agent is missing"),
        ("rm link; echo a file > link", "link has type -, made with l"),
        ("truncate -s 5 ../manifest.json", "its manifest cannot be read"),
    ],
)
def test_a_damaged_entry_is_made_again(
    cache: Cache, maker: Maker, caplog: pytest.LogCaptureFixture, damage: str, reason: str
) -> None:
    content = cache.get("agents", KEY, maker)
    subprocess.run(["sh", "-c", damage], cwd=content, check=True)
    with caplog.at_level(logging.WARNING):
        assert cache.find("agents", KEY) is None
        assert cache.get("agents", KEY, maker) == content
    assert reason in caplog.text
    assert maker.calls == 2
    assert (content / "bin" / "agent").read_bytes() == b"x" * 1000
    assert (content / "link").is_symlink()
    assert_nothing_half_made(cache)


def assert_nothing_half_made(cache: Cache) -> None:
    assert list(cache.root.rglob("*.tmp")) == []


def test_a_maker_that_fails_leaves_nothing_and_a_full_disk_names_the_folder(cache: Cache) -> None:
    def fill(content: Path) -> None:
        (content / "half").write_text("half")
        with Path("/dev/full").open("w") as file:
            file.write("x")

    def fail(content: Path) -> None:
        (content / "half").write_text("half")
        raise FileNotFoundError("mmdebstrap")

    full = rf"the disk is full.*{cache.root}, which has \d+ bytes free.*NOMAD_TESTKIT_CACHE"
    # Other errors of a maker stay as they are.
    for make, error, match in ((fill, CacheError, full), (fail, FileNotFoundError, "mmdebstrap")):
        with pytest.raises(error, match=match):
            cache.get("agents", KEY, make)
        assert cache.find("agents", KEY) is None
        assert_nothing_half_made(cache)


def test_a_folder_that_cannot_be_used_is_named(tmp_path: Path, maker: Maker) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(CacheError, match=r"file cannot be used.*name another folder in \$NOMAD_TESTKIT_CACHE"):
        Cache(tmp_path / "file").get("agents", KEY, maker)


def test_the_environment_names_the_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(tmp_path / "named"))
    assert Cache().root == tmp_path / "named"
    monkeypatch.delenv("NOMAD_TESTKIT_CACHE")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "xdg"))
    assert Cache().root == tmp_path / "xdg" / "nomad-testkit"


def test_two_at_once_make_one(cache: Cache, maker: Maker) -> None:
    making, waiting = threading.Event(), threading.Event()
    heard: list[str] = []

    def hear(line: str) -> None:
        heard.append(line)
        waiting.set()

    def make_slowly(content: Path) -> None:
        making.set()
        assert waiting.wait(30)
        maker(content)

    with ThreadPoolExecutor() as pool:
        first = pool.submit(cache.get, "agents", KEY, make_slowly)
        assert making.wait(30)
        second = pool.submit(Cache(cache.root).get, "agents", KEY, maker, hear)
    entry = first.result()
    assert second.result() == entry
    assert heard == [f"waiting for the agents, which process {os.getpid()} is already making"]
    assert maker.calls == 1


def test_the_next_get_removes_what_a_killed_run_left(cache: Cache, maker: Maker) -> None:
    killed = textwrap.dedent(
        """
        import os, signal, sys
        from pathlib import Path
        from nomad_testkit.downloads.cache import Cache

        def make(content):
            (content / "half").write_text("half")
            os.kill(os.getpid(), signal.SIGKILL)

        Cache(Path(sys.argv[1])).get("agents", {"name": "dies"}, make)
        """
    )
    ended = subprocess.run([sys.executable, "-c", killed, str(cache.root)], check=False)
    assert ended.returncode == -9
    assert len(list(cache.root.rglob("*.tmp"))) == 1
    # Even for another entry.
    cache.get("agents", KEY, maker)
    assert_nothing_half_made(cache)


def test_an_unfinished_entry_of_a_live_run_stays(cache: Cache, maker: Maker) -> None:
    def make(content: Path) -> None:
        cache.get("agents", {"name": "inner"}, maker)
        (content / "still").write_text("here")

    assert (cache.get("agents", KEY, make) / "still").read_text() == "here"


def test_an_entry_of_a_later_format_is_named_and_kept(cache: Cache, maker: Maker) -> None:
    content = cache.get("agents", KEY, maker)
    manifest = content.with_name("manifest.json")
    manifest.write_text(json.dumps({"format": 2, "release": "0.9.0"}))
    with pytest.raises(CacheError, match=r"manifest\.json has format 2, .* install nomad_testkit 0\.9\.0 or later"):
        cache.get("agents", KEY, maker)
    assert content.exists()
    manifest.write_text(json.dumps({"key": KEY, "files": {}}))  # as earlier releases wrote it
    assert cache.find("agents", KEY) == content
