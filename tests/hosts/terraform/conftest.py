"""OpenTofu and its providers for all tests of this folder."""

import logging
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.labs.opentofu import cli_configuration, get_opentofu, get_provider_mirror, get_utility_mirrors

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.provision.terraform.tool import Tool, checked
from nomad_testkit.settings import Settings
from nomad_testkit.targets.aws.policy import Besides

log = logging.getLogger(__name__)


@pytest.fixture(scope="session", autouse=True)
def provider(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Let OpenTofu find its providers on this machine, as users do who reach no registry."""
    aws, others = get_provider_mirror(Cache(), log.info), get_utility_mirrors(Cache(), log.info)
    configuration = cli_configuration(aws, tmp_path_factory.mktemp("opentofu"), *others)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TF_CLI_CONFIG_FILE", str(configuration))
        yield


@pytest.fixture(scope="session")
def tofu(nomad_settings: Settings) -> Path:
    """The program; the setting ``terraform`` can name another, for these tests too."""
    return nomad_settings.terraform or get_opentofu(Cache(), log.info)


@pytest.fixture(scope="session")
def tool(tofu: Path) -> Tool:
    """The program, as it describes itself."""
    return checked(tofu)


@pytest.fixture(scope="session")
def allowed() -> tuple[Besides, ...]:
    """The calls of the policy in force: besides a run's own, those that adopt what OpenTofu made."""
    return ("terraform",)
