"""Run the rollout before the session's cluster is deployed.

The rollout has a cluster of its own. A configuration with fixed names cannot be deployed twice at the same time.
"""

from __future__ import annotations

import pytest

from nomad_testkit.plugin import topologies


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Move the bundled tests of the rollout in front of the first other test that uses a cluster."""
    rollout = [item for item in items if item.path.parts[-3:] == ("nomad_testkit", "suite", "test_rollout.py")]
    if rollout:
        others = [item for item in items if item not in rollout]
        first = next((at for at, item in enumerate(others) if topologies.used_by(item)), len(others))
        items[:] = [*others[:first], *rollout, *others[first:]]
