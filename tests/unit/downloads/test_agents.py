"""The sources of a Consul or Nomad binary, and the checks of each binary."""

import hashlib
import json
import os
import random
import select
import struct
import threading
import zipfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import requests
from support.eventually import SECONDS, eventually
from support.fakes.fake_conda import FakeConda
from support.fakes.fake_releases import ELSEWHERE, HERE, program, publish, publish_zip
from support.fakes.file_site import BREAKS_OFF, SILENT, STALLS, FileSite

from nomad_testkit.downloads import retries as downloads
from nomad_testkit.downloads.agents import (
    Agent,
    AgentName,
    build,
    get_agent,
    golang,
    identify,
    missing_agents,
    preflight,
    release,
)
from nomad_testkit.downloads.agents.sources import wanted
from nomad_testkit.downloads.agents.versions import KNOWN, Known
from nomad_testkit.downloads.architecture import elf_architecture, machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images import transfer
from nomad_testkit.errors import AgentSourceError
from nomad_testkit.settings import Settings


@pytest.fixture
def binary(tmp_path: Path) -> Callable[[bytes], Path]:
    def write(content: bytes) -> Path:
        path = tmp_path / "agent"
        path.write_bytes(content)
        path.chmod(0o755)
        return path

    return write


@pytest.fixture
def cache(tmp_path: Path) -> Cache:
    return Cache(tmp_path / "cache")


@pytest.fixture
def lines() -> list[str]:
    return []


@pytest.fixture
def no_go(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(golang, "find", lambda _: None)


# --- identifying a binary


def test_the_elf_header_tells_the_architecture() -> None:
    header = bytearray(program("", "amd64")[:20])
    header[18:20] = struct.pack("<H", 243)
    assert elf_architecture(bytes(header)) == "riscv64"
    header[5], header[18:20] = 2, struct.pack(">H", 22)  # big-endian
    assert elf_architecture(bytes(header)) == "s390x"
    assert elf_architecture(Path("/proc/self/exe").read_bytes()[:20]) == machine_architecture() == HERE


def test_a_binary_of_the_user_comes_first(binary: Callable[[bytes], Path], cache: Cache, lines: list[str]) -> None:
    content = program("Consul v1.14.0-dev+ent\nRevision x\n")
    path = binary(content)
    agent = get_agent("consul", "1.14.0-dev+ent", binary=path, cache=cache, progress=lines.append)
    assert agent == identify(path)
    assert agent == Agent("consul", "1.14.0-dev+ent", path, hashlib.sha256(content).hexdigest(), "given")
    assert preflight("consul", "1.14.0-dev+ent", binary=path, cache=cache) == []
    assert lines == ["consul 1.14.0-dev+ent is not tested with this release of nomad_testkit"]
    assert not cache.root.exists()


@pytest.mark.parametrize(
    ("content", "error"),
    [
        (b"", "not a Linux executable, it begins with b''"),
        (b"#!/bin/sh\necho Consul v1.14.0\n", "is not a Linux executable, it begins with b'#!/b'"),
        (b"\x7fELF\x02\x01\x01", "is not a Linux executable"),
        (program("Consul v1.14.0\n")[:100], "cannot be run|ended with status"),
        (program("hello"), r"printed 'hello'; expected for example 'Consul v1.14.0'"),
        (program("Vault v1.14.0\n"), "is vault; expected consul or nomad"),
        (program("Nomad v1.14.0\n"), "is nomad 1.14.0; expected consul 1.14.0"),
        (program("Consul v1.14.0-dev\n"), "is consul 1.14.0-dev; expected consul 1.14.0"),
        (program("Consul v1.14.0\n", ELSEWHERE), f"is for architecture {ELSEWHERE}; expected one for {HERE}"),
    ],
)
def test_another_binary_is_refused(binary: Callable[[bytes], Path], cache: Cache, content: bytes, error: str) -> None:
    path = binary(content)
    with pytest.raises(AgentSourceError, match=error):
        get_agent("consul", "1.14.0", binary=path, cache=cache, progress=print)
    (missing,) = preflight("consul", "1.14.0", binary=path, cache=cache)
    assert missing.what == "consul 1.14.0"
    assert str(path) in missing.remedy


def test_a_binary_alone_is_in_whatever_version_it_is(binary: Callable[[bytes], Path], cache: Cache) -> None:
    path = binary(program("Nomad v1.7.7\n"))
    alone = Settings.load(options={"nomad_nomad_binary": str(path)})
    assert missing_agents(alone, cache=cache)[1:] == []  # of Nomad, which is the second
    assert get_agent(*wanted(alone)[1][:2], binary=path, progress=print).version == "1.7.7"
    both = Settings.load(options={"nomad_nomad_binary": str(path), "nomad_nomad_version": "1.9.7"})
    with pytest.raises(AgentSourceError, match=r"is nomad 1.7.7; expected nomad 1.9.7"):
        get_agent(*wanted(both)[1][:2], binary=path, progress=print)


def test_a_path_without_an_executable_file_is_refused(binary: Callable[[bytes], Path], tmp_path: Path) -> None:
    path = binary(program("Consul v1.14.0\n"))
    path.chmod(0o644)
    for wrong, error in (
        (path, "cannot be run: Permission denied"),
        (tmp_path / "gone", "gone does not exist; expected an executable file"),
        (tmp_path, "is a folder; expected an executable file"),
    ):
        with pytest.raises(AgentSourceError, match=error):
            identify(wrong)


# --- the official release


def test_a_release_is_downloaded_checked_and_cached(site: FileSite, cache: Cache, lines: list[str]) -> None:
    content = program("Nomad v9.9.9\n")
    publish(site, "nomad", "9.9.9", content)
    agent = get_agent("nomad", "9.9.9", cache=cache, progress=lines.append)
    assert agent == Agent("nomad", "9.9.9", agent.path, hashlib.sha256(content).hexdigest(), "release")
    assert (agent.path.read_bytes(), agent.path.stat().st_mode & 0o777) == (content, 0o755)
    assert sorted(path.name for path in agent.path.parent.iterdir()) == ["agent.json", "nomad"]
    assert lines[0].startswith("downloading nomad 9.9.9 (BUSL-1.1) from https://127.0.0.1")
    site.files.clear()
    site.requests.clear()
    assert get_agent("nomad", "9.9.9", cache=cache, progress=lines.append) == agent
    assert preflight("nomad", "9.9.9", cache=cache) == []
    assert site.requests == []


def test_preflight_asks_for_checksums_only(site: FileSite, cache: Cache) -> None:
    publish(site, "nomad", "9.9.9", program("Nomad v9.9.9\n"))
    assert preflight("nomad", "9.9.9", cache=cache) == []
    assert site.requests == ["/nomad/9.9.9/nomad_9.9.9_SHA256SUMS", "/nomad/9.9.9/nomad_9.9.9_SHA256SUMS.sig"]


def test_a_wrong_checksum_is_refused_with_both_values(site: FileSite, cache: Cache) -> None:
    publish(site, "nomad", "1.6.1", program("Nomad v1.6.1\n"))
    sums = site.files["/nomad/1.6.1/nomad_1.6.1_SHA256SUMS"]
    right, wrong = sums.split()[2].decode(), "f" * 64
    site.files["/nomad/1.6.1/nomad_1.6.1_SHA256SUMS"] = sums.replace(right.encode(), wrong.encode())
    # It is not built instead: the user must know that somebody may have changed the zip.
    with pytest.raises(AgentSourceError, match=f"has the SHA-256 {right}; expected {wrong}"):
        get_agent("nomad", "1.6.1", cache=cache, progress=print)
    assert [path for path in cache.root.rglob("*") if path.is_file() and path.suffix != ".lock"] == []


def test_a_release_without_the_right_binary_is_refused(site: FileSite, cache: Cache) -> None:
    publish(site, "nomad", "9.9.9", program("Nomad v9.9.8\n"))
    with pytest.raises(AgentSourceError, match=r"the release of nomad 9.9.9 is refused: .*is nomad 9.9.8; expected"):
        get_agent("nomad", "9.9.9", cache=cache, progress=print)
    publish_zip(site, "nomad", "9.9.9", b"not a zip")
    with pytest.raises(AgentSourceError, match="holds no nomad binary: File is not a zip file"):
        get_agent("nomad", "9.9.9", cache=cache, progress=print)


@pytest.mark.usefixtures("no_go")
def test_without_any_source_the_error_has_all_reasons(site: FileSite, cache: Cache) -> None:
    expected = (
        r"nomad 9.9.9 is not available. Release: .*HTTP 404.* Build: lacks a go.mod for nomad 9.9.9 "
        r"\(there is one for 1.6.1\).* conda-forge: `.*/micromamba create .*` ended with status 1: nothing provides it"
    )
    with pytest.raises(AgentSourceError, match=expected):
        get_agent("nomad", "9.9.9", cache=cache, progress=print)
    expected = "Release: .*HTTP 404.* Build: lacks Go, to build consul .install Go from"
    with pytest.raises(AgentSourceError, match=expected):
        get_agent("consul", "1.14.0", cache=cache, progress=print)
    (missing,) = preflight("consul", "1.14.0", cache=cache)
    assert "HTTP 404" in missing.remedy
    assert "install Go from" in missing.remedy


@pytest.mark.usefixtures("no_go")
def test_a_release_without_a_zip_for_this_machine_is_named(site: FileSite, cache: Cache) -> None:
    publish(site, "nomad", "9.9.9", b"", architecture=ELSEWHERE)
    with pytest.raises(AgentSourceError, match=f"SHA256SUMS lists no nomad_9.9.9_linux_{HERE}.zip"):
        get_agent("nomad", "9.9.9", cache=cache, progress=print)


def test_the_newest_version_is_the_sites(site: FileSite, cache: Cache, lines: list[str]) -> None:
    versions = ["9.9.9", "9.10.0", "9.10.1-rc.1", "9.11.0+ent", "0.1.0"]
    site.files["/nomad/index.json"] = json.dumps({"versions": {version: {} for version in versions}}).encode()
    publish(site, "nomad", "9.10.0", program("Nomad v9.10.0\n"))
    assert preflight("nomad", "latest", cache=cache) == []
    assert get_agent("nomad", "latest", cache=cache, progress=lines.append).version == "9.10.0"
    assert lines[-1] == "nomad 9.10.0 is not tested with this release of nomad_testkit"
    for content, error in ((b"<html>", "is no list of releases"), (b'{"versions": {}}', "is no list"), (None, "404")):
        site.files.pop("/nomad/index.json", None)
        if content is not None:
            site.files["/nomad/index.json"] = content
        with pytest.raises(AgentSourceError, match=rf"the newest version of nomad is unknown: .*{error}.*; name a ver"):
            get_agent("nomad", "latest", cache=cache, progress=lines.append)


def test_an_unreachable_site_is_tried_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    monkeypatch.setenv(release.SITE_VARIABLE, "http://127.0.0.1:1")  # which is refused
    with pytest.raises(release.ReleaseUnavailable, match=r"cannot be reached .*refused"):
        release.published_sha256("nomad", "1.6.1")


def test_a_busy_site_is_tried_again(site: FileSite, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transfer, "_RETRY_SECONDS", 0.01)
    content = program("Nomad v9.9.9\n")
    publish(site, "nomad", "9.9.9", content)
    site.failures = [503]
    sha256 = release.published_sha256("nomad", "9.9.9")
    site.failures = [429, BREAKS_OFF]
    path = release.download("nomad", "9.9.9", sha256, tmp_path, print)
    assert path.read_bytes() == content
    assert len(site.requests) == 6


def test_a_download_that_breaks_off_is_resumed(site: FileSite, tmp_path: Path) -> None:
    content = random.Random(0).randbytes(16 * 2**20)
    publish(site, "nomad", "9.9.9", content)
    sha256 = release.published_sha256("nomad", "9.9.9")
    site.failures, site.starts = [BREAKS_OFF] * 4, []
    assert release.download("nomad", "9.9.9", sha256, tmp_path, print).read_bytes() == content
    assert (len(site.starts), site.starts) == (5, sorted(set(site.starts)))


@pytest.mark.parametrize("failure", [STALLS, SILENT])
def test_a_stalled_download_is_tried_again(
    failure: int, site: FileSite, cache: Cache, monkeypatch: pytest.MonkeyPatch
) -> None:
    get = requests.Session.get

    def impatient(session: requests.Session, url: str, **how: Any) -> requests.Response:
        """Shorten the time-out of a request that the site will leave hanging."""
        left = len(site.failures)
        try:
            return get(session, url, **{**how, "timeout": (60, 0.1 if left and site.failures[0] else 60)})
        finally:
            eventually("the site's failure", lambda: not left or len(site.failures) < left)

    monkeypatch.setattr(requests.Session, "get", impatient)
    monkeypatch.setattr(transfer, "_RETRY_SECONDS", 0.01)
    content = program("Nomad v9.9.9\n")
    publish(site, "nomad", "9.9.9", content)
    site.failures = [failure, 0, failure, 0, failure, failure]  # checksums, signature, zip
    assert get_agent("nomad", "9.9.9", cache=cache, progress=print).path.read_bytes() == content
    assert [Path(path).suffix for path in site.requests[-5:]] == [".sig", ".sig", ".zip", ".zip", ".zip"]
    site.failures = [failure] * 4
    with pytest.raises(release.ReleaseUnavailable, match=r"failed in 3 attempts in a row .*timed out"):
        release.published_sha256("nomad", "9.9.9")


# --- a build with Go


class FakeGo:
    """A `go` that prints `environment` for `go env`, and runs a shell script for `go build`, which makes $out."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "go"
        self.answers("go1.26.8 local", "exit 1")

    def answers(self, environment: str, script: str) -> None:
        self.path.write_text(
            f"""#!/bin/sh
            if [ "$1" = env ]; then echo '{environment}'; exit 0; fi
            for word in "$@" "GOFLAGS=$GOFLAGS" "GOWORK=$GOWORK" "GOARCH=$GOARCH" "CGO_ENABLED=$CGO_ENABLED"; do
                echo "$word"
            done > '{self.path}.said'
            while [ "$1" != -o ]; do shift; done; out=$2
            {script}
            """
        )
        self.path.chmod(0o755)

    @property
    def said(self) -> list[str]:
        return Path(f"{self.path}.said").read_text().splitlines()


@pytest.fixture
def go(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeGo:
    fake = FakeGo(tmp_path)
    monkeypatch.setattr(golang, "find", lambda _: str(fake.path))
    monkeypatch.setenv("CC", "cc")
    monkeypatch.setattr(build, "leave_out_other_clouds", lambda module: None)
    return fake


@pytest.mark.parametrize("name", ["consul", "nomad"])
def test_each_go_mod_pins_the_version_of_its_folder(name: AgentName) -> None:
    folders = list((Path(build.__file__).parent / "gomod" / name).iterdir())
    assert sorted(folder.name for folder in folders) == sorted(build.pinned_versions(name))
    for folder in folders:
        assert f"github.com/hashicorp/{name} v{folder.name}\n" in (folder / "go.mod").read_text()
        assert f"github.com/hashicorp/{name} v{folder.name} h1:" in (folder / "go.sum").read_text()


@pytest.mark.parametrize("name", ["consul", "nomad"])
def test_the_default_version_is_known_and_the_page_on_support_lists_all(name: AgentName) -> None:
    assert getattr(Settings(), f"{name}_version") in KNOWN[name]
    page = (Path(__file__).parents[3] / "docs" / "support.md").read_text()
    assert [version for version in KNOWN[name] if version not in page] == []


def test_each_version_has_its_own_key_in_the_cache() -> None:
    built: list[tuple[AgentName, str]] = [("nomad", version) for version in build.pinned_versions("nomad")]
    built += [("consul", version) for version in build.pinned_versions("consul")]
    assert len({build.recipe_digest(name, version) for name, version in built}) == len(built) > 3


# --- conda-forge


def test_a_known_package_comes_from_conda_forge_and_is_cached(
    site: FileSite, conda: FakeConda, cache: Cache, lines: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(KNOWN["nomad"], "1.9.7", Known(packages={HERE: "ab" * 32}))
    content = program("Nomad v1.9.7\n")
    (tmp_path / "packed").write_bytes(content)
    conda.answers(f'mkdir -p "$prefix/bin" && install -m 755 \'{tmp_path}/packed\' "$prefix/bin/nomad"')
    assert preflight("nomad", "1.9.7", cache=cache) == []
    assert conda.said == site.requests == []  # whatever the machine reaches
    agent = get_agent("nomad", "1.9.7", cache=cache, progress=lines.append)
    assert (agent.source, agent.path.read_bytes()) == ("conda-forge", content)
    assert sorted(path.name for path in agent.path.parent.iterdir()) == ["agent.json", "nomad"]
    (said,) = conda.said
    assert said.endswith(f" nomad==1.9.7[sha256={'ab' * 32}]")
    assert "--no-deps --override-channels --channel conda-forge " in said
    (line,) = lines
    assert line.startswith("no release: ")
    assert line.endswith("; installing nomad 1.9.7 (BUSL-1.1) from conda-forge")
    assert get_agent("nomad", "1.9.7", cache=cache, progress=lines.append) == agent
    assert len(conda.said) == 1


def test_a_package_whose_download_timed_out_is_tried_again(site: FileSite, conda: FakeConda, cache: Cache) -> None:
    conda.answers(f"if mkdir '{conda.path}.once'; then echo 'Timeout was reached'; exit 1; fi")
    assert preflight("nomad", "1.9.8", cache=cache) == []
    assert len(conda.said) == 2


def test_an_unknown_version_is_looked_for_before_it_is_needed(
    site: FileSite, conda: FakeConda, cache: Cache, lines: list[str]
) -> None:
    (missing,) = preflight("nomad", "1.9.8", cache=cache)
    assert "nothing provides it" in missing.remedy
    conda.answers('[ "$3" = --dry-run ]')
    assert preflight("nomad", "1.9.8", cache=cache) == []
    conda.answers("exit 0")
    with pytest.raises(AgentSourceError, match=r"the package nomad 1.9.8 of conda-forge has no bin/nomad"):
        get_agent("nomad", "1.9.8", cache=cache, progress=lines.append)
    assert [path for path in cache.root.rglob("*") if path.is_file() and path.suffix != ".lock"] == []


def test_without_a_release_it_is_built_and_cached(
    site: FileSite, go: FakeGo, cache: Cache, lines: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "built").write_bytes(program("Consul v1.14.0\n"))
    go.answers("go1.26.8 local", f'ls go.mod go.sum && cp \'{tmp_path}/built\' "$out" && chmod 755 "$out"')
    monkeypatch.setenv("GOFLAGS", "-mod=vendor")
    monkeypatch.setenv("GOWORK", "/elsewhere/go.work")
    agent = get_agent("consul", "1.14.0", cache=cache, progress=lines.append)
    assert agent.source == "build"
    assert agent.path.read_bytes() == program("Consul v1.14.0\n")
    assert sorted(path.name for path in agent.path.parent.iterdir()) == ["agent.json", "consul"]
    assert go.said[-5:] == [
        "github.com/hashicorp/consul",
        "GOFLAGS=-mod=readonly -buildvcs=false",
        "GOWORK=off",
        f"GOARCH={HERE}",
        "CGO_ENABLED=0",
    ]
    assert lines[0].startswith(f"no release: {site.url}/consul/1.14.0/consul_1.14.0_SHA256SUMS: HTTP 404")
    assert f"; building consul 1.14.0 with {go.path}" in lines[0]
    go.answers("go1.26.8 local", "exit 1")
    site.requests.clear()
    assert get_agent("consul", "1.14.0", cache=cache, progress=lines.append) == agent
    assert site.requests == []


def test_two_runs_print_one_line_for_a_fallback(
    conda: FakeConda, cache: Cache, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_RELEASES_URL", "http://127.0.0.1:1")
    monkeypatch.setitem(KNOWN["nomad"], "1.9.7", Known(packages={HERE: "ab" * 32}))
    (tmp_path / "packed").write_bytes(program("Nomad v1.9.7\n"))
    conda.answers(f"install -D -m 755 '{tmp_path}/packed' \"$prefix/bin/nomad\"")
    lines: list[str] = []
    second_waits = threading.Event()

    def of_second(line: str) -> None:
        lines.append(line)
        second_waits.set()

    def of_first(line: str) -> None:
        lines.append(line)
        pool.submit(get_agent, "nomad", "1.9.7", cache=cache, progress=of_second)
        assert second_waits.wait(SECONDS)

    with ThreadPoolExecutor() as pool:
        get_agent("nomad", "1.9.7", cache=cache, progress=of_first)
    assert lines == [
        "127.0.0.1 cannot be reached (Connection refused); installing nomad 1.9.7 (BUSL-1.1) from conda-forge",
        f"waiting for nomad 1.9.7, which process {os.getpid()} is already making",
    ]


def test_a_built_consul_finds_servers_in_aws_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    name, version = "github.com/hashicorp/go-discover", "v0.0.0-2"
    clouds = [(f'\t"{name}/provider/{cloud}"', f'\t"{cloud}":  &{cloud}.Provider{{}},') for cloud in ("aws", "gce")]
    text = "\n".join(['\t"fmt"', *(line for lines in clouds for line in lines), '\t"b": c,', ""])
    with zipfile.ZipFile(tmp_path / "original.zip", "w") as archive:
        archive.writestr(f"{name}@{version}/discover.go", text)
    said = []

    def run_go(_: Path, *arguments: str) -> str:
        said.append(" ".join(arguments))
        return json.dumps({"Zip": str(tmp_path / "original.zip"), "Version": version})

    monkeypatch.setattr(golang, "run_go", run_go)
    build.leave_out_other_clouds(tmp_path)
    left = (tmp_path / "discovery" / "discover.go").read_text().splitlines()
    assert left == ['\t"fmt"', *clouds[0], '\t"b": c,']
    assert said == [f"mod download -json {name}", f"mod edit -replace={name}=./discovery"]


def test_a_builds_progress(go: FakeGo, tmp_path: Path, lines: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(golang, "_PROGRESS_SECONDS", 0.01)
    go.answers(
        "go1.26.8 local",
        f"""echo 'go: downloading example.com/a v1.0.0'; echo example.com/a; echo example.com/b
        while [ ! -e '{tmp_path}/seen' ]; do sleep 0.01; done; : > "$out" """,
    )

    def progress(line: str) -> None:
        lines.append(line)
        if "1 modules downloaded, 2 packages compiled" in line:
            (tmp_path / "seen").touch()

    (tmp_path / "made").mkdir()
    made, early = tmp_path / "made" / "nomad", []
    built = golang.build(
        build.program("nomad", "1.6.1"), made.parent, progress, meanwhile=lambda: early.append(made.exists())
    )
    assert (built, early) == (made, [False])
    assert lines[-1].startswith("a build of nomad 1.6.1: ")


def test_a_failed_build_shows_the_output_of_go(site: FileSite, go: FakeGo, cache: Cache) -> None:
    go.answers("go1.26.8 local", "echo 'go: example.com/a: no such host'; exit 3")
    with pytest.raises(AgentSourceError, match=r"(?s)ended with status 3; .*go: example.com/a: no such host"):
        get_agent("nomad", "1.6.1", cache=cache, progress=print)
    assert list(cache.root.rglob("*.tmp")) == []


@pytest.mark.parametrize("first", ["sleep 1000", "echo 'go: read tcp: connection reset by peer'; exit 1"])
def test_a_build_whose_download_stalls_or_breaks_is_restarted(
    first: str, go: FakeGo, tmp_path: Path, lines: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(downloads, "STALL_SECONDS", 0.2)
    monkeypatch.setattr(golang, "ATTEMPTS", 1000)  # on a busy machine any attempt can seem to stall
    go.answers("go1.26.8 local", f'if mkdir once 2>/dev/null; then {first}; fi; : > "$out"')
    (tmp_path / "made").mkdir()
    assert golang.build(
        build.program("nomad", "1.6.1"), tmp_path / "made", lines.append, meanwhile=lambda: lines.append("")
    ).exists()
    assert "a download for nomad 1.6.1 stalled or broke; attempt 2 of 1000" in lines
    assert lines.count("") == 1


def test_a_build_of_another_version_is_refused(site: FileSite, go: FakeGo, cache: Cache, tmp_path: Path) -> None:
    (tmp_path / "built").write_bytes(program("Nomad v1.6.1-dev\n"))
    go.answers("go1.26.8 local", f'cp \'{tmp_path}/built\' "$out"; chmod 755 "$out"')
    with pytest.raises(AgentSourceError, match=r"the build of nomad 1.6.1 is refused: .*is nomad 1.6.1-dev; expected"):
        get_agent("nomad", "1.6.1", cache=cache, progress=print)


def test_an_interrupted_build_ends_gos_children(go: FakeGo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(golang, "_PROGRESS_SECONDS", 0.01)
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    reader = os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)
    go.answers("go1.26.8 local", f"(echo started; sleep 1000) > '{fifo}' & wait")

    def interrupt(_: str) -> None:
        if select.select([reader], [], [], 0)[0]:
            raise KeyboardInterrupt

    (tmp_path / "made").mkdir()
    with pytest.raises(KeyboardInterrupt):
        golang.build(build.program("nomad", "1.6.1"), tmp_path / "made", interrupt)
    assert os.read(reader, 99) == b"started\n"
    # A pipe ends with the last process that can write to it.
    assert select.select([reader], [], [], 120)[0]
    assert os.read(reader, 1) == b""
    os.close(reader)


@pytest.mark.parametrize(
    ("environment", "error"),
    [
        ("go1.26.8 local", None),
        ("go1.24 local", None),
        ("devel go1.27-abcdef local", None),
        ("go1.22.2 auto", None),  # fetches the release that go.mod asks for
        ("go1.22.2 local", "go is 1.22"),
        ("go1.19.8", "go is 1.19"),
        ("", "does not work"),
    ],
)
def test_an_old_go_is_refused(go: FakeGo, environment: str, error: str | None) -> None:
    go.answers(environment, "exit 1")
    missing = build.preflight("consul", "1.14.0")
    assert bool(missing) is (error is not None)
    for one in missing:
        assert one.what.startswith("Go 1.24 or newer, to build consul (")
        assert str(error) in one.what
        assert "https://go.dev/dl/" in one.remedy


def test_nomad_needs_a_c_compiler_and_consul_does_not(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fake = FakeGo(tmp_path)
    monkeypatch.setattr(golang, "find", lambda _: str(fake.path))
    monkeypatch.setattr("nomad_testkit.programs.find", lambda name: None if name == "gcc" else name)
    monkeypatch.delenv("CC", raising=False)
    assert build.preflight("consul", "1.14.0") == []
    (missing,) = build.preflight("nomad", "1.6.1")
    assert str(missing) == "gcc: apt-get install gcc"
