"""The bootstrap: missing packages, tox, commands and messages."""

import ast
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from support.fakes.fake_releases import program as executable
from support.fakes.fake_releases import publish
from support.fakes.file_site import file_site
from support.fakes.release_keys import SigningKeys

from nomad_testkit import errors, programs, setup
from nomad_testkit.downloads import retries as downloads
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import PreflightError, TestkitError


@pytest.fixture
def commands(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[list[str]]:
    """Note commands instead of running them; a virtual environment becomes a folder."""
    noted: list[list[str]] = []

    def run(*command: str | Path, **_: Any) -> str:
        noted.append(list(map(str, command)))
        if noted[-1][1:3] == ["-m", "venv"]:
            Path(command[3]).mkdir(parents=True)
        return ""

    monkeypatch.setattr(setup, "run", run)
    monkeypatch.setattr(setup, "run_download", run)
    monkeypatch.setattr(setup, "find", lambda name: f"/bin/{name}")
    monkeypatch.setattr(setup, "_APT_STATE", tmp_path)
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(tmp_path))
    return noted


def test_all_that_no_package_gives_is_listed_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    with pytest.raises(PreflightError) as refused:
        setup.prepare_machine()
    assert [one.what.partition(",")[0] for one in refused.value.missing] == ["root"]
    monkeypatch.setattr("platform.system", lambda: "Darwin")
    assert [one.what for one in programs.missing_machine()] == ["Linux, found Darwin"]


def test_packages_are_named_before_they_are_installed(
    commands: list[list[str]], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    absent = ("nft", "gcc", programs.KEYRING, *programs.OPTIONAL)
    monkeypatch.setattr(programs, "find", lambda name: None if name in absent else name)
    monkeypatch.setattr("os.geteuid", lambda: 0)
    setup.prepare_machine()
    assert "missing system packages: nftables debian-archive-keyring gcc\n" in capsys.readouterr().err
    update, install = commands
    assert update[-1] == "update"
    assert install[-5:] == ["--yes", "--no-install-recommends", "nftables", "debian-archive-keyring", "gcc"]
    monkeypatch.setattr(setup, "find", lambda name: None)
    with pytest.raises(PreflightError, match="apt-get to install them: nftables, debian-archive-keyring"):
        setup.prepare_machine()


@pytest.mark.parametrize("broken", ["invoke-rc.d", "deb-systemd-invoke"])
def test_nothing_is_installed_if_services_could_start(
    commands: list[list[str]], monkeypatch: pytest.MonkeyPatch, tmp_path: Path, broken: str
) -> None:
    for program in setup._NO_SERVICES.iterdir():
        (tmp_path / program.name).touch(mode=0o644 if program.name == broken else 0o755)
    monkeypatch.setattr(setup, "_NO_SERVICES", tmp_path)
    with pytest.raises(TestkitError, match="expected executable files"):
        setup.install(["haproxy"])
    assert commands == []


def test_a_file_is_found_by_its_path_and_a_program_beyond_path(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "keys").touch()
    (tmp_path / "go").touch(mode=0o755)
    monkeypatch.setattr(programs, "_ELSEWHERE", (str(tmp_path),))
    assert programs.find(str(tmp_path / "keys")) == str(tmp_path / "keys")
    assert programs.find("go") is not None
    assert programs.find("keys") is None


@pytest.mark.parametrize(
    "environment",
    [
        {"NOMAD_TESTKIT_CACHE": "/elsewhere"},
        {"NOMAD_TESTKIT_CACHE": "~/here", "HOME": "/home/someone"},
        {"NOMAD_TESTKIT_CACHE": "", "XDG_CACHE_HOME": "/xdg"},
        {"XDG_CACHE_HOME": "", "HOME": "/home/someone"},
        {"HOME": "/home/someone"},
    ],
)
def test_the_cache_folder_is_the_caches(environment: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("NOMAD_TESTKIT_CACHE", "XDG_CACHE_HOME"):
        monkeypatch.delenv(name, raising=False)
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    assert setup.cache_root() == Cache().root


def test_tox_is_installed_once_and_again_where_it_was_half_done(tmp_path: Path, commands: list[list[str]]) -> None:
    folder = setup.tox_environment(tmp_path)
    assert commands[0] == [sys.executable, "-m", "venv", str(folder)]
    assert commands[1][-4 - len(setup.TOX) :] == [
        "install",
        "--quiet",
        "--constraint",
        str(setup._CONSTRAINTS),
        *setup.TOX,
    ]
    assert setup.tox_environment(tmp_path) == folder
    assert len(commands) == 2
    (folder / "complete").unlink()
    (folder / "old").touch()
    setup.tox_environment(tmp_path)
    assert len(commands) == 4
    assert not (folder / "old").exists()


def test_a_command_that_fails_shows_what_it_said() -> None:
    with pytest.raises(TestkitError, match=r"ended with status 3: bad news"):
        programs.run("sh", "-c", "echo bad news >&2; exit 3")
    with pytest.raises(errors.ImageError, match="no-such-program cannot be run: No such file"):
        programs.run("no-such-program", error=errors.ImageError)
    with pytest.raises(TestkitError, match="`sleep 9` did not end within 0 s"):
        programs.run("sleep", "9", seconds=0.01)


def run_main(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "nomad_testkit.setup", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)


def test_without_a_command_it_shows_its_usage() -> None:
    ended = run_main()
    assert (ended.returncode, ended.stdout) == (2, "")
    assert ended.stderr.startswith("usage: python3 -m nomad_testkit.setup COMMAND")
    ended = run_main("--help")
    assert (ended.returncode, ended.stderr) == (0, "")
    assert "tox -e colocated" in ended.stdout


@pytest.mark.parametrize(
    ("command", "own", "at_once"),
    [
        ("tox", {}, "3"),
        ("tox -m ci", {}, "3"),
        ("tox", {"TOX_PARALLEL": "0"}, "0"),
        ("tox -e unit", {}, None),
        ("pytest", {}, None),
    ],
)
def test_the_commands_environment(
    command: str, own: dict[str, str], at_once: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("TOX_PARALLEL", raising=False)
    for name, value in {"SSL_CERT_FILE": "/other.pem", **own}.items():
        monkeypatch.setenv(name, value)
    pip = ":env:.cert='/ca.pem'\nglobal.timeout='9'\nglobal.extra-index-url='https://a https://b'\n"
    found = setup.environment(command.split(), Path("/tox"), pip)
    assert found.get("TOX_PARALLEL") == at_once
    assert (found["UV_INDEX"], found["SSL_CERT_FILE"]) == ("https://a https://b", "/other.pem")
    assert found["PATH"] == f"/tox/bin:{os.environ['PATH']}"


@pytest.mark.parametrize("module", [setup, downloads, programs, errors])
def test_only_the_standard_library_is_imported(module: Any) -> None:
    imported = set()
    for node in ast.walk(ast.parse(Path(module.__file__).read_text())):
        if isinstance(node, ast.Import):
            imported |= {alias.name.split(".")[0] for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            imported.add(str(node.module) if "nomad_testkit" in str(node.module) else str(node.module).split(".")[0])
    assert imported - set(sys.stdlib_module_names) <= {own.__name__ for own in (downloads, errors, programs)}


def test_what_only_some_tests_need_is_installed_by_them(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], commands: list[list[str]]
) -> None:
    monkeypatch.setattr(programs, "find", lambda name: None if name == "chromium" else name)
    assert setup.main(["--install", "zstd"]) == 0
    assert commands == []
    assert setup.main(["--install", "zstd", "chromium"]) == 0
    assert commands[-1][-1] == "chromium"
    assert setup.main(["--install", "pcker"]) == 1
    assert "--install: found pcker, did you mean packer?" in capsys.readouterr().err


def test_packer_is_installed_without_a_debian_package(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, release_keys: SigningKeys
) -> None:
    (tmp_path / "key.asc").write_bytes(release_keys.public("ours"))
    monkeypatch.setattr(setup, "_PACKER", tmp_path / "packer")
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("NOMAD_TESTKIT_RELEASES_KEY", str(tmp_path / "key.asc"))
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    with file_site() as site:
        monkeypatch.setenv("NOMAD_TESTKIT_RELEASES_URL", site.url)
        site.sign = lambda content: release_keys.sign(content, "ours")
        publish(site, "packer", "1.9.5", executable("Packer v1.9.5"))
        assert setup.main(["--install", "packer"]) == 0
    assert programs.run(tmp_path / "packer", "version") == "Packer v1.9.5"


def test_a_packer_that_is_not_in_path_is_not_overwritten(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "packer").write_text("the user's")
    monkeypatch.setattr(setup, "_PACKER", tmp_path / "packer")
    with pytest.raises(TestkitError, match=f"add {tmp_path} to PATH"):
        setup.install_packer()
    assert (tmp_path / "packer").read_text() == "the user's"


def test_of_two_at_the_same_time_one_waits(commands: list[list[str]], tmp_path: Path) -> None:
    second = f"""if 1:
        import os
        os.environ["NOMAD_TESTKIT_CACHE"] = {str(tmp_path)!r}
        from nomad_testkit import setup
        with setup.alone():
            print("its turn")"""
    with setup.alone():
        other = subprocess.Popen(
            [sys.executable, "-c", second], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )
        assert other.stderr is not None
        assert "another run is at work; waiting for it" in other.stderr.readline()
        assert other.poll() is None
    assert other.communicate(timeout=60)[0] == "its turn\n"


def test_what_only_some_tests_need_is_not_part_of_every_run() -> None:
    assert {"chromium", "zstd"} <= set(programs.OPTIONAL)
    assert programs.OPTIONAL.keys().isdisjoint(programs.NEEDED | programs.NEEDED_WITH_GO)


def test_an_older_python_gets_one_line() -> None:
    """`tox -e lint` checks that such a Python can parse the file."""
    older = (
        "import sys, runpy; sys.version_info = (3, 11); runpy.run_module('nomad_testkit.setup', run_name='__main__')"
    )
    done = subprocess.run([sys.executable, "-c", older], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.count("\n"), done.stderr[:31]) == (1, 1, "nomad_testkit needs Python 3.15")
