"""What the checks say together about a cluster that does not become ready."""

from collections import defaultdict

import pytest
from support.fakes.recorded_cluster import RecordedCluster, recorded

from nomad_testkit.checks import CHECKS
from nomad_testkit.checks.diagnosis import diagnosis
from nomad_testkit.examples.roles import AgentCounts


def deployed(name: str, servers: int = 3) -> RecordedCluster:
    cluster = recorded(name).only(servers)
    cluster.answers["run"] = defaultdict(lambda: {"*": ""})  # commands were not recorded
    object.__setattr__(cluster, "wanted_agents", AgentCounts(3, 3, 3))
    return cluster


def test_the_failing_checks_are_told_causes_first() -> None:
    told = diagnosis(deployed("failed-server", 2)).splitlines()  # type: ignore[arg-type]
    assert told[:2] == ["", "Failing checks:"]
    names = [line.removeprefix("- ").partition(":")[0] for line in told[2:-1]]
    assert names == sorted(names, key=list(CHECKS).index)
    assert "more, which `nomad-testkit check` tells" in told[-1]


def test_a_diagnosis_never_hides_the_failure(caplog: pytest.LogCaptureFixture) -> None:
    assert diagnosis(recorded("healthy")) == ""  # type: ignore[arg-type]
    assert "the cluster cannot be checked" in caplog.text
