"""What the tests of rollouts share."""

import pytest

from nomad_testkit.targets.aws.policy import Besides


@pytest.fixture(scope="session")
def allowed() -> tuple[Besides, ...]:
    """Only a Terraform configuration has load balancers, so its policy has the calls that take a host out of them."""
    return ("terraform",)
