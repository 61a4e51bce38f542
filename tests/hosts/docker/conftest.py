"""One cluster for all tests of containers."""

import pytest

from nomad_testkit import Example


@pytest.fixture(scope="session")
def nomad_example() -> Example:
    return Example.load("nomad-consul-docker-cluster").replace(
        num_servers=1, num_clients=2, drivers=["docker"], host_volumes=["data"]
    )
