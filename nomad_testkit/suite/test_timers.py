"""The services of the team's timers end as they did on the last good night.

They may do anything to their hosts, so this test is the last one, and only a night collects it.
"""

import json

import pytest

from nomad_testkit import Cluster
from nomad_testkit.baseline.difference import require_no_loss
from nomad_testkit.baseline.record import TIMERS
from nomad_testkit.plugin.baseline_hooks import suite_losses
from nomad_testkit.scenarios.timers import run_timers

pytestmark = [pytest.mark.basics, pytest.mark.nomad_needs("embedded", "dedicated", "shell")]


def test_timers_end_as_before(nomad_cluster: Cluster, request: pytest.FixtureRequest) -> None:
    facts = run_timers(nomad_cluster)
    request.node.user_properties.append((TIMERS, json.dumps(facts)))
    require_no_loss(suite_losses(request.config, TIMERS, facts), "the baseline")
