"""With cached releases, a template gets the version of Nomad that it pins."""

from pathlib import Path

import pytest

from nomad_testkit import Settings, substitutions
from nomad_testkit.amis.build import built, launched
from nomad_testkit.targets import open_target

pytestmark = [pytest.mark.extensive, pytest.mark.usefixtures("unrestricted")]


@pytest.mark.parametrize(
    ("default", "variables", "expected"),
    [("1.9.7", {}, "1.9.7"), ("1.11.3", {"nomad_version": "1.9.7"}, "1.9.7"), ("0.0.99", {}, Settings().nomad_version)],
)
def test_only_a_version_that_no_source_has_is_replaced(
    tmp_path: Path, default: str, variables: dict[str, str], expected: str
) -> None:
    from tutorial import write_tutorial  # the first tier collects this folder with nothing but the package

    write_tutorial(tmp_path)
    template = tmp_path / "packer/nomad.pkr.hcl"
    template.write_text(template.read_text().replace("1.11.3", default))
    settings = Settings.load(options={"nomad_cached_releases": "true", "nomad_source_mirror": "off"})
    with (
        substitutions.collected() as lines,
        open_target(settings, progress=print) as target,
        built(settings, target=target, progress=print, template=template, variables=variables) as ami,
        launched(settings, ami.ami_id, ssh_user="admin", target=target, progress=print) as host,
    ):
        assert host.run("nomad version").stdout.split()[1] == f"v{expected}"
    assert ("the build sets nomad_version" in str(lines)) == (expected != "1.9.7")
