"""An image that the kit did not install, imported once into a state folder of its own."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.labs.pytest_runs import Project, project_in

from nomad_testkit.amis.importing import import_image
from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.downloads.base_image import base_image
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.settings import Settings


@pytest.fixture(scope="session")
def user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    """The folder in which a user of the image works, without a conftest.py."""
    with project_in(tmp_path_factory.mktemp("foreign")) as project:
        (project.folder / "conftest.py").unlink()
        yield project
    shutil.rmtree(project.state, ignore_errors=True)


@pytest.fixture(scope="session")
def image(user: Project, nomad_settings: Settings) -> str:
    """The id of the AMI."""
    root = user.folder / "root"
    binaries = {agent.name: agent.path for agent in get_agents(nomad_settings, progress=print)}
    subprocess.run(["cp", "--archive", "--reflink=auto", base_image(Cache(), print), root], check=True)
    script = Path(__file__).with_name("install.sh")
    subprocess.run(["sh", script, root, binaries["consul"], binaries["nomad"]], check=True)
    with user.commands():
        imported = import_image(root, name="package-layout", progress=print)
    shutil.rmtree(root)
    return imported.ami_id
