import pytest

from nomad_testkit.provision.modules.provisioner import capacity_seconds
from nomad_testkit.settings import Settings
from nomad_testkit.targets.base import LaunchRequest


@pytest.mark.parametrize(
    ("settings", "limits"),
    [
        (Settings.load(options={"nomad_timeout": "3000"}), {}),
        (Settings.load(environ={"NOMAD_TESTKIT_TIMEOUT": "3000"}), {}),
        (Settings.load(environ={}), {"servers": 600.0}),
    ],
    ids=["option", "environment", "neither"],
)
def test_the_users_time_limit_takes_the_place_of_the_examples(settings: Settings, limits: dict[str, float]) -> None:
    launch = LaunchRequest("servers", 3, "t3.micro", "ami-1", capacity_seconds=600.0)
    assert capacity_seconds([launch], settings) == limits
