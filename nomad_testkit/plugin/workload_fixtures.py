"""Fixtures for what jobs need beside a cluster: container images and Vault."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from nomad_testkit.plugin.fixtures import _refused_without_traceback
from nomad_testkit.plugin.session import progress_of

if TYPE_CHECKING:
    from nomad_testkit.targets import Target
    from nomad_testkit.targets.embedded.registry import Registry


@pytest.fixture(scope="session")
def nomad_registry(nomad_target: Target, pytestconfig: pytest.Config) -> Registry:
    """The container registry of the embedded EC2: hosts pull what ``load`` puts there."""
    from nomad_testkit.targets.embedded.registry import Registry

    with _refused_without_traceback():
        return Registry(nomad_target, progress_of(pytestconfig))
