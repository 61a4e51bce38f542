"""What a build gets from the release site; a client of the cloud's API plays its instance."""

import http.client
import io
import socket
import zipfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from support.labs.api_lab import Lab, cloud_lab
from support.labs.source_lab import target_of

from nomad_testkit import substitutions
from nomad_testkit.amis import cached_releases
from nomad_testkit.amis.sources import SourceImages
from nomad_testkit.downloads.agents import Agent, release
from nomad_testkit.downloads.agents.mirror import RELEASES
from nomad_testkit.ec2.api import held_lookups
from nomad_testkit.errors import AgentSourceError, PackerError
from nomad_testkit.settings import Settings

DEFAULT = Settings().nomad_version


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with cloud_lab() as served:
        served.api.serve("127.0.0.1", 0, sites={RELEASES: str(tmp_path_factory.mktemp("site"))})
        yield served


@pytest.fixture(autouse=True)
def _sources(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Only two versions can be had, and the site is unreachable. Each binary has its version as its content."""

    def get_agent(name: Any, version: str, **_: object) -> Agent:
        if version not in ("1.9.7", DEFAULT):
            raise AgentSourceError(f"{name} {version} is not available")
        (tmp_path / version).write_text(version)
        return Agent(name, version, tmp_path / version, version, "release")

    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(tmp_path / "cache"))
    monkeypatch.delenv(release.SITE_VARIABLE, raising=False)
    monkeypatch.setattr(cached_releases, "get_agent", get_agent)
    monkeypatch.setattr(release, "versions_if_reachable", lambda name: [])


def request(lab: Lab, path: str) -> http.client.HTTPConnection:
    connection = http.client.HTTPConnection("127.0.0.1", lab.api.ports[-1])
    connection.request("GET", path, headers={"Host": RELEASES})
    return connection


def installed(lab: Lab, version: str, file: str = "") -> str:
    """Return the content of a version's binary. Raise PackerError, as a failed provisioner does."""
    connection = request(lab, f"/nomad/{version}/{file or release.zip_name('nomad', version)}")
    with connection.getresponse() as response:
        content = response.read()
    connection.close()
    if response.status != 200:
        raise PackerError(f"curl: (22) {response.status}")
    return zipfile.ZipFile(io.BytesIO(content)).read("nomad").decode()


def during_a_build(lab: Lab, provisioner: Callable[[], str]) -> str:
    with SourceImages(target_of(lab), Settings(), print).attended() as attendance, ThreadPoolExecutor(1) as pool:
        running = pool.submit(provisioner)
        while not running.done():
            attendance.answer_next()
        return running.result()


@pytest.mark.parametrize(("asked", "served"), [("1.9.7", "1.9.7"), ("1.8.4", DEFAULT)])
def test_each_build_gets_its_version_or_is_told_of_the_stand_in(lab: Lab, asked: str, served: str) -> None:
    for _ in range(2):
        with substitutions.collected() as lines:
            assert during_a_build(lab, lambda: installed(lab, asked)) == served
        assert (f"nomad {served} stands in for {asked}" in str(lines)) == (served != asked)
    with pytest.raises(PackerError, match="404"):
        installed(lab, asked)  # nobody would report a stand-in now


@pytest.mark.parametrize(
    ("version", "file", "why"),
    [
        ("1.9.77", "", "nomad 1.9.77 was never released"),
        ("1.9.7", "nomad_1.9.7_SHA256SUMS.sig", "without signatures"),
        ("1.9.7", "nomad_1.9.7_linux_riscv64.zip", "only Consul and Nomad for linux_"),
    ],
)
def test_a_refused_download_is_named(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, version: str, file: str, why: str
) -> None:
    monkeypatch.setattr(release, "versions_if_reachable", lambda name: ["1.9.7", DEFAULT])
    with pytest.raises(PackerError, match=rf"nomad_cached_releases has answered https://\S+/nomad/{version}/.*{why}"):
        during_a_build(lab, lambda: installed(lab, version, file))


def test_a_waiting_client_gets_signs_of_life(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(held_lookups, "_SIGN_OF_LIFE_SECONDS", 0.01)
    with SourceImages(target_of(lab), Settings(), print).attended():
        connection = request(lab, "/nomad/1.9.7/nomad_1.9.7_SHA256SUMS")
        assert connection.sock.recv(12, socket.MSG_PEEK) == b"HTTP/1.1 100"
    with connection.getresponse() as response:
        assert response.status == 404
    connection.close()
