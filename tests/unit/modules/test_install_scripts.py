"""install_consul and install_nomad: what they download and refuse; their folders are checked on hosts."""

import hashlib
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import host_install
import install_consul
import install_nomad
import pytest
from host_commons import HostFault
from support.fakes.fake_host import FakeHost
from support.fakes.file_site import FileSite, file_site
from support.fakes.release_keys import SigningKeys

SCRIPT = "#!/bin/sh\necho 'Consul v1.14.0'\n"


def make_zip(path: Path, agent: str = "consul") -> tuple[str, str]:
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr(agent, SCRIPT)
    return f"file://{path}", hashlib.sha256(path.read_bytes()).hexdigest()


class Install:
    """Installs an agent into a temporary folder; returns the exit status and standard error."""

    def __init__(self, folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.folder, self.opt, self.links, self.capsys = folder, folder / "opt", folder / "links", capsys
        self.host = FakeHost(folder)
        self.host.users = {"root"}
        self.program("Consul v1.14.0\nRevision 0")
        self.program("Nomad v1.6.1\nBuildDate 0", agent="nomad")

    def program(self, says: str, status: int = 0, agent: str = "consul") -> None:
        self.host.answers[f"{self.opt}/bin/{agent}.new version"] = (status, says)

    def __call__(self, *arguments: str, agent: str = "consul") -> tuple[int, str]:
        main = {"consul": install_consul.main, "nomad": install_nomad.main}[agent]
        status = main(["--path", str(self.opt), *arguments], self.host, link_dir=self.links)
        return status, self.capsys.readouterr().err


@pytest.fixture
def install(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Install:
    return Install(tmp_path, capsys)


@pytest.mark.parametrize(
    ("content", "options", "message"),
    [
        (b"<html>an error page</html>", "", "is not a zip file"),
        (None, "", "No such file or directory"),
        ("nomad", "", "has no file `consul` in it"),
        ("consul", "--user consul", "does not run on this host"),
    ],
)
def test_a_download_that_is_not_the_agents_is_refused(
    install: Install, tmp_path: Path, content: bytes | str | None, options: str, message: str
) -> None:
    path = tmp_path / "consul.zip"
    if isinstance(content, bytes):
        path.write_bytes(content)
    elif content:
        make_zip(path, content)
    install.program("Exec format error", status=126)
    status, said = install("--download-url", f"file://{path}", *options.split())
    assert status == 1
    assert message in said
    assert not (install.opt / "bin" / "consul").exists()
    assert not install.links.exists()


def test_what_exists_already_stays(install: Install, tmp_path: Path) -> None:
    url, _ = make_zip(tmp_path / "consul.zip")
    (install.opt / "data").mkdir(parents=True)
    (install.opt / "data" / "node-id").write_text("1")
    status, said = install("--download-url", url)
    assert status == 0
    assert "opt/data is not empty" in said
    link = install.links / "consul"
    link.unlink()
    link.write_text("another")
    status, said = install("--download-url", url)
    assert status == 1
    assert "is no link" in said
    assert link.read_text() == "another"


BASE = "/consul/1.14.0/consul_1.14.0"


@pytest.fixture
def releases(monkeypatch: pytest.MonkeyPatch, release_keys: SigningKeys, tmp_path: Path) -> Iterator[FileSite]:
    """A site with a release, which is signed with a key in releases.gpg."""
    with file_site() as site:
        site.sign = lambda content: release_keys.sign(content, "ours")
        (tmp_path / "releases.gpg").write_bytes(release_keys.public("ours", armoured=False))
        monkeypatch.setattr(host_install, "RELEASES", site.url)
        monkeypatch.setattr("platform.machine", lambda: "x86_64")
        _, digest = make_zip(tmp_path / "release.zip")
        site.files[f"{BASE}_linux_amd64.zip"] = (tmp_path / "release.zip").read_bytes()
        sums = f"{'1' * 64}  consul_1.14.0_linux_arm64.zip\n{digest}  consul_1.14.0_linux_amd64.zip\n"
        site.files[f"{BASE}_SHA256SUMS"] = sums.encode()
        yield site


def test_a_release_is_checked_against_its_sums(install: Install, tmp_path: Path, releases: FileSite) -> None:
    releases.failures = [0, 0, 503, 429]
    assert install("--version", "1.14.0", "--release-key", str(tmp_path / "releases.gpg"))[0] == 0
    assert releases.requests == [f"{BASE}_SHA256SUMS", f"{BASE}_SHA256SUMS.sig", *[f"{BASE}_linux_amd64.zip"] * 3]


@pytest.mark.parametrize(
    ("options", "zip_file", "key", "message", "last"),
    [
        ("--version 1.14.0 --release-key {}", b"other", "ours", "nothing is installed", "_linux_amd64.zip"),
        ("--version 1.14.0 --release-key {}", None, "ours", "holds consul 1.14.1, but --v", "_linux_amd64.zip"),
        ("--version 1.14.0 --release-key {}", None, "another", "is refused: it is signed by", "_SHA256SUMS.sig"),
        # HashiCorp's signature has a name of its own.
        ("--version 1.14.0", None, "ours", "expected C874011F0AB405110D02105", "_SHA256SUMS.72D7468F.sig"),
        ("--version 9.9.9", None, "ours", "consul_9.9.9_SHA256SUMS: HTTP 404", "_SHA256SUMS"),
    ],
)
def test_another_release_than_the_requested_one_is_refused(
    install: Install, tmp_path: Path, releases: FileSite, release_keys: SigningKeys,
    options: str, zip_file: bytes | None, key: str, message: str, last: str,
) -> None:  # fmt: skip
    install.program("Consul v1.14.1")
    releases.sign = lambda content: release_keys.sign(content, key)
    releases.files[f"{BASE}_linux_amd64.zip"] = zip_file or releases.files[f"{BASE}_linux_amd64.zip"]
    status, said = install(*options.format(tmp_path / "releases.gpg").split())
    assert status == 1
    assert message in said
    assert releases.requests[-1].endswith(last)
    assert not (install.opt / "bin" / "consul").exists()


def test_a_new_release_may_have_its_signature_under_the_plain_name_alone(install: Install, releases: FileSite) -> None:
    releases.failures = [0, 404]
    status, said = install("--version", "1.14.0")
    assert releases.requests == [f"{BASE}_SHA256SUMS{end}" for end in ("", ".72D7468F.sig", ".sig")]
    assert (status, "expected C874011F0AB405110D02105" in said) == (1, True)  # checked with the same key


def test_releases_are_chosen_by_architecture(monkeypatch: pytest.MonkeyPatch) -> None:
    for machine, name in {"x86_64": "amd64", "i686": "386", "aarch64": "arm64", "armv7l": "arm"}.items():
        monkeypatch.setattr("platform.machine", lambda machine=machine: machine)
        assert host_install.architecture() == name
    monkeypatch.setattr("platform.machine", lambda: "riscv64")
    with pytest.raises(HostFault, match="this host is riscv64, but there are releases for 386, amd64, arm, arm64 only"):
        host_install.architecture()


def test_the_interpreter_is_named_unless_the_kernel_could_not_read_it(install: Install, tmp_path: Path) -> None:
    install("--download-url", make_zip(tmp_path / "consul.zip")[0])
    assert (install.opt / "bin" / "run-consul").read_text().startswith(f"#!{sys.executable} -ES\n")
    source = "#!/usr/bin/env python3\nrest\n"
    assert host_install.with_interpreter(source, "/" + "x" * 127) == source
    assert host_install.with_interpreter(source, "") == source
