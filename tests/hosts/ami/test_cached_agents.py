"""With cached releases, a build gets the version of Nomad that it downloads, wherever that is written."""

from pathlib import Path

import pytest

from nomad_testkit import Settings, substitutions
from nomad_testkit.amis.build import built, launched
from nomad_testkit.downloads.agents import release
from nomad_testkit.errors import PackerError, full_message
from nomad_testkit.targets import open_target

pytestmark = pytest.mark.usefixtures("unrestricted")


def settings() -> Settings:
    return Settings.load(options={"nomad_cached_releases": "true", "nomad_source_mirror": "off"})


def tutorial_with(folder: Path, old: str, new: str) -> Path:
    """Write the tutorial's repository, and return its template after a replacement."""
    from support.labs.tutorial import write_tutorial  # the first tier collects this folder with nothing but the package

    write_tutorial(folder)
    template = folder / "packer/nomad.pkr.hcl"
    assert old in template.read_text()
    template.write_text(template.read_text().replace(old, new))
    return template


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("1.11.3", "1.9.7", "1.9.7"),
        ("${var.nomad_version}", "1.9.7", "1.9.7"),
        ("${var.nomad_version}", "0.0.99", Settings().nomad_version),
    ],
    ids=["in a variable", "in a command", "from no source"],
)
def test_only_a_version_that_no_source_has_is_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, old: str, new: str, expected: str
) -> None:
    monkeypatch.setattr(release, "versions_if_reachable", lambda name: [])
    template = tutorial_with(tmp_path, old, new)
    with (
        substitutions.collected() as lines,
        open_target(settings(), progress=print) as target,
        built(settings(), target=target, progress=print, template=template) as ami,
        launched(settings(), ami.ami_id, ssh_user="admin", target=target, progress=print) as host,
    ):
        assert host.run("nomad version").stdout.split()[1] == f"v{expected}"
    assert (f"nomad {expected} stands in for {new}" in str(lines)) == (expected != new)


def test_a_version_that_was_never_released_fails_with_its_url(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(release, "versions_if_reachable", lambda name: ["1.11.3"])
    template = tutorial_with(tmp_path, "${var.nomad_version}", "0.0.99")
    with (
        open_target(settings(), progress=print) as target,
        pytest.raises(PackerError) as caught,
        built(settings(), target=target, progress=print, template=template),
    ):
        pass
    assert "nomad_cached_releases has answered https://releases.hashicorp.com/nomad/0.0.99/" in full_message(
        caught.value
    )
