"""What tests of agents' sources share: a site with releases, signed with a key of its own."""

import os
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest
import trustme
from support.fakes.fake_conda import FakeConda
from support.fakes.file_site import FileSite, file_site
from support.fakes.release_keys import SigningKeys


@pytest.fixture(autouse=True)
def conda(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> FakeConda:
    """A micromamba that finds no package, before all others in PATH."""
    fake = FakeConda(tmp_path / "conda-bin" / "micromamba")
    monkeypatch.setenv("PATH", f"{fake.path.parent}:{os.environ['PATH']}")
    return fake


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch, release_keys: SigningKeys, tmp_path: Path) -> Iterator[FileSite]:
    authority = trustme.CA()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    (tmp_path / "releases.asc").write_bytes(release_keys.public("ours"))
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "ca.pem"))
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    monkeypatch.setenv("NOMAD_TESTKIT_RELEASES_KEY", str(tmp_path / "releases.asc"))
    # A slow handshake would count as an unreachable site, and Go would build the agent.
    monkeypatch.setattr("nomad_testkit.downloads.source_images.transfer.CONNECT_SECONDS", 120.0)
    with file_site(context) as served:
        monkeypatch.setenv("NOMAD_TESTKIT_RELEASES_URL", f"{served.url}/")
        served.sign = lambda content: release_keys.sign(content, "ours")
        yield served
