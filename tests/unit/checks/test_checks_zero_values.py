"""Recorded responses without their optional fields; the generator knows Go's encoding, and not our table of structs."""

import random
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from support.fakes.recorded_cluster import RecordedCluster, recorded

from nomad_testkit import checks
from nomad_testkit.checks import CHECKS, Check
from nomad_testkit.examples.roles import AgentCounts
from nomad_testkit.modules.bundle import fixtures_dir

JOBS = sorted(
    path.stem
    for kind in ("web-running", "batch-", "job-", "unplaceable-", "system-")
    for path in (fixtures_dir() / "recorded").glob(f"{kind}*.json")
)
CLUSTERS = ["healthy", "failed-client", "leaderless"]
ON_HOSTS = ("units-active", "own-node-ids")


def without(value: Any, is_optional: Callable[[Any], bool], chance: float, rng: random.Random) -> Any:
    """Drop or null some fields of structs, whose names are capitalized, unlike the keys of maps."""
    if isinstance(value, list):
        return [without(item, is_optional, chance, rng) for item in value]
    if not isinstance(value, dict):
        return value
    kept = {}
    for name, item in value.items():
        if not (name[:1].isupper() and is_optional(item) and rng.random() < chance):
            kept[name] = without(item, is_optional, chance, rng)
        elif rng.random() < 0.5:
            kept[name] = None
    return kept


def thin_out(cluster: RecordedCluster, is_optional: Callable[[Any], bool], chance: float, seed: str) -> None:
    rng = random.Random(seed)
    for agent in ("consul", "nomad"):
        for path, by_host in cluster.answers.get(agent, {}).items():
            for answer in by_host.values() if path != "/v1/agent/self" else ():  # a configuration has every field
                answer["body"] = without(answer["body"], is_optional, chance, rng)


def checks_of(name: str, cluster: RecordedCluster) -> list[Check[Any]]:
    if name in CLUSTERS:
        return [make(AgentCounts(3, 3, 3)) for check, make in CHECKS.items() if check not in ON_HOSTS]
    job = cluster.job
    of_services: list[Check[Any]] = [
        checks.ServiceHealthy(job.name),
        checks.ServiceResolves(job.name),
        checks.ServiceGone(job.name),
    ]
    of_job = checks.BatchCompleted if job.spec["Type"].endswith("batch") else checks.AllocationsRunning
    return [of_job(job), *of_services * (name == "web-running")]


@pytest.mark.parametrize("name", [*CLUSTERS, *JOBS])
def test_missing_zero_values_change_no_verdict_and_missing_collections_crash_no_check(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = recorded(name, monkeypatch)
    cluster = replace(cluster.only(1), clients=()) if name in JOBS else cluster
    made = checks_of(name, cluster)
    expected = [check.verdict(cluster) for check in made]
    thin_out(cluster, lambda value: not value, 1, name)
    assert [check.verdict(cluster) for check in made] == expected
    for chance in (0.1, 0.3):
        thin_out(cluster, lambda value: isinstance(value, dict | list), chance, f"{name} {chance}")
        assert all(isinstance(check.verdict(cluster), checks.Ok | checks.Pending | checks.Broken) for check in made)


def test_a_service_without_a_port_is_healthy() -> None:
    cluster = recorded("web-running")
    for path, by_host in cluster.answers["consul"].items():
        for entry in (one for answer in by_host.values() if "/health/service/" in path for one in answer["body"]):
            del entry["Service"]["Port"]
    assert isinstance(checks.ServiceHealthy(cluster.job.name, 6).verdict(cluster), checks.Ok)
    assert cluster.servers[0].consul.health(cluster.job.name, stale=True)[0]["Service"]["Port"] == 0
