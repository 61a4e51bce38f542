"""Downloads of Packer and OpenTofu, from a local site with the layouts of their releases."""

from pathlib import Path

import pytest
from pysequoia import Cert
from support.fakes.fake_conda import FakeConda
from support.fakes.fake_releases import HERE, program, publish, publish_opentofu
from support.fakes.file_site import FileSite
from support.fakes.release_keys import SigningKeys

from nomad_testkit.downloads.agents import release
from nomad_testkit.downloads.agents.tools import ToolUnavailable, cached_tool, get_tool
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import AgentSourceError

TOFU = program("OpenTofu v1.11.5\n")


@pytest.fixture
def cache(site: FileSite, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cache:
    monkeypatch.setenv(release.OPENTOFU_SITE_VARIABLE, site.url)
    monkeypatch.setenv(release.OPENTOFU_KEY_VARIABLE, str(tmp_path / "releases.asc"))
    return Cache(tmp_path / "cache")


def test_releases_are_downloaded_once(site: FileSite, cache: Cache, release_keys: SigningKeys) -> None:
    publish(site, "packer", "1.15.1", packer := program("Packer v1.15.1\n"))
    publish_opentofu(site, "1.11.5", TOFU, lambda sums: release_keys.sign(sums, "ours"))
    for _ in range(2):
        assert get_tool("packer", "1.15.1", cache=cache, progress=print).read_bytes() == packer
        assert get_tool("tofu", "1.11.5", cache=cache, progress=print).read_bytes() == TOFU
    assert len(site.requests) == 6


@pytest.mark.parametrize(
    ("fault", "error"),
    [
        ("key", "is refused: it is signed by"),
        ("bundled key", "expected a key of .*opentofu.asc"),
        ("unsigned", "comes without its signature"),
        ("zip", r"has the SHA-256 .*\$NOMAD_TESTKIT_OPENTOFU_URL"),
        ("version", "is refused: it is opentofu 1.6.0"),
    ],
)
def test_a_release_that_fails_a_check_is_refused_without_a_fallback(
    fault: str,
    error: str,
    site: FileSite,
    cache: Cache,
    conda: FakeConda,
    release_keys: SigningKeys,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    content = program("OpenTofu v1.6.0\n") if fault == "version" else TOFU
    publish_opentofu(
        site, "1.11.5", content, lambda sums: release_keys.sign(sums, "another" if fault == "key" else "ours")
    )
    if fault == "bundled key":
        monkeypatch.delenv(release.OPENTOFU_KEY_VARIABLE)
    if fault == "unsigned":
        del site.files["/v1.11.5/tofu_1.11.5_SHA256SUMS.gpgsig"]
    if fault == "zip":
        site.files[f"/v1.11.5/tofu_1.11.5_linux_{HERE}.zip"] += b"!"
    with pytest.raises(AgentSourceError, match=error) as refused:
        get_tool("tofu", "1.11.5", cache=cache, progress=print)
    assert not isinstance(refused.value, ToolUnavailable)
    assert (cached_tool("tofu", "1.11.5", cache=cache), conda.said) == (None, [])


def test_conda_forge_serves_what_the_site_lacks(cache: Cache, conda: FakeConda, tmp_path: Path) -> None:
    with pytest.raises(ToolUnavailable, match=r"(?s)Release: .*404.* conda-forge: .*nothing provides it"):
        get_tool("tofu", "1.11.5", cache=cache, progress=print)
    (tmp_path / "tofu").write_bytes(TOFU)
    conda.answers(f'install -D {tmp_path}/tofu "$prefix/bin/tofu"')
    with pytest.raises(ToolUnavailable):
        get_tool("tofu", "1.11.5", cache=cache, progress=print, only_release=True)
    assert get_tool("tofu", "1.11.5", cache=cache, progress=print).read_bytes() == TOFU
    assert " opentofu==1.11.5" in conda.said[-1]


def test_the_bundled_key_is_the_one_that_the_installer_of_opentofu_expects() -> None:
    assert Cert.from_file(str(release.OPENTOFU_KEY)).fingerprint.upper() == "E3E6E43D84CB852EADB0051D0C0AF313E5FD9F80"
