"""The example with Docker, and the variable datacenter of all examples."""

import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit import Example
from nomad_testkit.errors import ExampleError, UsageError
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.provision.modules.survey import survey

DOCKER = "nomad-consul-docker-cluster"
BUNDLED = sorted(path.parent.name for path in examples_dir().glob("*/example.toml"))


def datacenter_options(example: Example) -> list[list[str]]:
    """Return the words that the shell makes of the option in each group's user data that has it."""
    option = '${datacenter:+--datacenter "$datacenter"}'
    found = []
    for group in example.rendered:
        script = bytes(group.module.user_data).decode()
        if ("/run-nomad " if "nomad" in example.roles.agents else "/run-consul ") in script:
            assert option in script, group.name
            (assignment,) = (line for line in script.splitlines() if line.startswith("datacenter="))
            found.append(subprocess.check_output(["sh", "-c", f"{assignment}\necho {option}"], text=True).split())
    return found


@pytest.mark.parametrize("name", BUNDLED)
def test_datacenter_reaches_servers_and_clients(name: str) -> None:
    example = Example.load(name)
    assert datacenter_options(example) == [["--datacenter", "dc1"] if name == DOCKER else []] * 2
    assert datacenter_options(example.replace(datacenter="eu-1")) == [["--datacenter", "eu-1"]] * 2
    assert example.docker == (name == DOCKER)


@pytest.mark.parametrize(
    ("variable", "value", "expected"),
    [
        ("datacenter", "$(reboot)", "a name such as dc1"),
        ("datacenter", "--server", "a name such as dc1"),
        ("host_volumes", ["../etc"], "a list of names"),
        ("drivers", ["docker exec"], "a list of names"),
        ("drivers", "docker", "a list of strings"),
    ],
)
def test_values_that_a_shell_would_misread_are_refused(variable: str, value: object, expected: str) -> None:
    with pytest.raises(ExampleError, match=f"variable {variable}: found .*; expected {expected}"):
        Example.load(DOCKER).replace(**{variable: value})


def test_target_without_own_image_says_how_to_build_one() -> None:
    def image(example: Example) -> Path:
        raise UsageError("it names no AMI")

    target: Any = SimpleNamespace(name="aws", client=lambda service: None, image=image)
    with pytest.raises(UsageError, match=r"names no AMI\. .* `nomad-testkit ami build --target aws --var docker=true`"):
        survey(Example.load(DOCKER), target)
