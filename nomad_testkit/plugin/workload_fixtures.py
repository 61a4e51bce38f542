"""Fixtures for what jobs need beside a cluster: container images and Vault."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from nomad_testkit.plugin.fixtures import _refused_without_traceback
from nomad_testkit.plugin.session import progress_of

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.operations.vault import Vault
    from nomad_testkit.targets import Target
    from nomad_testkit.targets.embedded.registry import Registry


@pytest.fixture(scope="session")
def nomad_registry(nomad_target: Target, pytestconfig: pytest.Config) -> Registry:
    """The container registry of the embedded EC2: hosts pull what ``load`` puts there."""
    from nomad_testkit.targets.embedded.registry import Registry

    with _refused_without_traceback():
        return Registry(nomad_target, progress_of(pytestconfig))


@pytest.fixture
def nomad_vault(nomad_cluster: Cluster, pytestconfig: pytest.Config) -> Iterator[Vault]:
    """An empty Vault dev server for one test, from which the cluster's jobs read by workload identity."""
    from nomad_testkit.operations.vault import dev_vault

    with _refused_without_traceback(), dev_vault(nomad_cluster, progress=progress_of(pytestconfig)) as vault:
        yield vault
