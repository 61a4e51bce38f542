"""An embedded EC2 as other people's tools see it: through the variables of AWS's SDKs."""

import shutil
import subprocess
import zipfile
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest
from support.labs.own_packer import get_packer

from nomad_testkit.amis.packer import program as packer
from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.modules.bundle import host_scripts
from nomad_testkit.settings import Settings
from nomad_testkit.targets import Target

Run = Callable[..., str]


@pytest.fixture(scope="session")
def allowed() -> None:
    """These tools do what their users want, not what the kit does: they have all permissions."""


@pytest.fixture(scope="session")
def environment(nomad_target: Target, tmp_path_factory: pytest.TempPathFactory) -> Mapping[str, str]:
    """The variables by which the tools reach the embedded EC2."""
    variables = packer.environment(
        endpoint_url=nomad_target.endpoint_url, region=nomad_target.region, credentials=nomad_target.credentials
    )
    # Of the two variables for the region, awscli knows only this one.
    own = {"AWS_DEFAULT_REGION": nomad_target.region, "ANSIBLE_HOME": str(tmp_path_factory.mktemp("ansible"))}
    return {**variables, **own}


@pytest.fixture(scope="session")
def run(environment: Mapping[str, str]) -> Run:
    """Run a tool and return its output; the test fails if the tool does."""

    def run(*command: str | Path) -> str:
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=600, check=False)
        assert done.returncode == 0, f"{command}\n{done.stdout[-6000:]}\n{done.stderr[-2000:]}"
        return done.stdout.strip()

    return run


@pytest.fixture(scope="session")
def key(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A private key, with its public one beside it."""
    path = tmp_path_factory.mktemp("key") / "id"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path], check=True)
    return path


@pytest.fixture(scope="session")
def modules(nomad_settings: Settings, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the scripts that install the agents, and the agents themselves."""
    folder = tmp_path_factory.mktemp("files") / "modules"
    folder.mkdir()
    for script in host_scripts():
        shutil.copy(script, folder)
    for agent in get_agents(nomad_settings, progress=print):
        with zipfile.ZipFile(folder / f"{agent.name}.zip", "w") as archive:
            archive.write(agent.path, agent.name)
    return folder


@pytest.fixture(scope="session")
def ami(run: Run, modules: Path) -> str:
    """An AMI that Packer builds from a JSON template."""
    template = Path(__file__).with_name("agents.json")
    run(get_packer(), "validate", "-var", f"modules={modules}", template)
    said = run(get_packer(), "build", "-machine-readable", "-var", f"modules={modules}", template)
    (made,) = [line for line in said.splitlines() if ",artifact,0,id," in line]
    return made.rpartition(":")[2]
