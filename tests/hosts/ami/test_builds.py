"""Builds with Packer leave no image behind, however they end."""

import logging
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from support.fakes.scripted_aws import scripted_aws
from support.labs.deploying import everything

from nomad_testkit import Example
from nomad_testkit.amis.build import built
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import BrokenError, PackerError
from nomad_testkit.runs.run import ENVIRONMENT_VARIABLE
from nomad_testkit.settings import Settings
from nomad_testkit.targets import Target
from nomad_testkit.targets.aws.policy import seen_calls
from nomad_testkit.targets.embedded.target import EmbeddedTarget

log = logging.getLogger(__name__)

EXAMPLE = "nomad-consul-colocated-cluster"


@pytest.fixture
def settings(nomad_settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Settings:
    # Keep the runs of a test apart from those of other processes.
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path / "state"))
    return replace(nomad_settings, artifacts=tmp_path / "artifacts")


def with_provisioner(bare: Path, lines: str) -> None:
    file = bare / "nomad-consul.pkr.hcl"
    provisioner = f'  provisioner "shell" {{\n    inline = [{lines}]\n  }}\n}}\n'
    file.write_text(file.read_text().rstrip().removesuffix("}") + provisioner)


@pytest.mark.ci
def test_a_failed_deployment_deletes_its_image(
    bare: Path, settings: Settings, nomad_target: EmbeddedTarget, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = everything(nomad_target)

    def build_and_deploy(url: str) -> None:
        monkeypatch.setattr(EmbeddedTarget, "endpoint_url", url)
        with built(settings, target=nomad_target, progress=log.info, template=bare) as ami:
            made = everything(nomad_target)
            assert set(made["AMI"]) - set(before["AMI"]) == {ami.ami_id}
            assert len(set(made["snapshot"]) - set(before["snapshot"])) == 1
            (image,) = nomad_target.client("ec2").describe_images(ImageIds=[ami.ami_id])["Images"]
            assert {"Key": "nomad-testkit-run", "Value": ami.run_id} in image["Tags"]
            # The image lacks the agents, so the example's user data fails.
            example = Example.load(EXAMPLE).replace(ami_id=ami.ami_id, num_servers=1, num_clients=0)
            with deployed(settings, example, target=nomad_target, progress=log.info):
                pytest.fail("it became ready")

    with scripted_aws(upstream=nomad_target.endpoint_url) as api, pytest.raises(BrokenError, match="user data"):
        build_and_deploy(api.url)
    assert everything(nomad_target) == before
    # The IAM policy is derived from these calls. Without an endpoint of its own, Packer validates the region, too.
    expected = set(seen_calls("packer")) - {"ec2:DescribeRegions"}
    assert set(api.actions) == expected, "fixtures/recorded/aws-calls.json has other calls of Packer"


def test_an_interrupted_build_leaves_nothing(bare: Path, settings: Settings, nomad_target: Target) -> None:
    with_provisioner(bare, '"sleep 600"')
    before = everything(nomad_target)
    seen: list[dict[str, list[str]]] = []

    def interrupt(line: str) -> None:
        if line.startswith("packer: Connected"):
            seen.append(everything(nomad_target))
            raise KeyboardInterrupt

    with (
        pytest.raises(KeyboardInterrupt),
        built(settings, target=nomad_target, progress=interrupt, template=bare),
    ):
        pytest.fail("it was built")
    assert len(seen[0]["instance"]) == len(before["instance"]) + 1
    assert len(seen[0]["key pair"]) == len(before["key pair"]) + 1
    assert everything(nomad_target) == before


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (
            lambda text: text.replace("  instance_type  ", "  instanze_type  "),
            'An argument named "instanze_type" is not',
        ),
        (lambda text: text.replace('variable "tags"', 'variable "labels"'), 'attribute named "tags"'),
        (lambda text: text + "\n}\n", "Argument or block definition required"),
    ],
    ids=["argument", "variable", "syntax"],
)
def test_a_template_that_packer_refuses_is_refused_in_its_words(
    change: Callable[[str], str], words: str, bare: Path, settings: Settings, nomad_target: Target
) -> None:
    file = bare / "nomad-consul.pkr.hcl"
    file.write_text(change(file.read_text()))
    before = everything(nomad_target)
    with (
        pytest.raises(PackerError, match="Packer refuses") as refused,
        built(settings, target=nomad_target, progress=log.info, template=bare),
    ):
        pytest.fail("it was built")
    assert str(bare) in str(refused.value)
    assert words in str(refused.value)
    assert everything(nomad_target) == before
    assert not settings.artifacts.exists()


@pytest.fixture(scope="session")
def cache_folder() -> Path:
    """The cache of this run, found before `pytester` changes the home folder."""
    return Cache().root


def test_pytest_shows_packers_words_and_no_traceback(
    cache_folder: Path, bare: Path, pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(cache_folder))
    (bare / "nomad-consul.pkr.hcl").write_text("nonsense\n")
    pytester.makeconftest(
        f"""
        from pathlib import Path
        import pytest

        @pytest.fixture(scope="session")
        def nomad_template():
            return Path({str(bare)!r})
        """
    )
    pytester.makepyfile("def test_it(nomad_ami): pass")
    ran = pytester.runpytest_subprocess("-p", "no:cacheprovider")
    ran.assert_outcomes(errors=1)
    ran.stdout.fnmatch_lines([f"*Packer refuses {bare} (status 1). Packer's own words:", "*Error: *"])
    ran.stdout.no_fnmatch_line("*Traceback*")
    ran.stdout.no_fnmatch_line("*During handling*")
    ran.stdout.no_fnmatch_line("*packer.py:*")
