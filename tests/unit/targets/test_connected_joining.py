"""A job is submitted to a connected cluster without --force only if it is known to join no service of others."""

from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from support.fakes.scripted_agent import ScriptedAgent, scripted_agent

from nomad_testkit.cli.job import job_to_run, stop_command
from nomad_testkit.errors import WriteRefused
from nomad_testkit.jobs.owner import SUBMITTED
from nomad_testkit.targets.connected.connection import Connection
from nomad_testkit.targets.connected.source import ConnectedSource

Json = dict[str, Any]


def job(*names: str, provider: str = "", group: Json | None = None, **fields: Any) -> Json:
    services = [{"Name": name, "Provider": provider} for name in names]
    groups = [{"Name": "g", "Services": services, **(group or {})}]
    return {"ID": "new", "Namespace": "dev", "Region": "eu", "TaskGroups": groups, **fields}


def earlier(*names: str, **fields: Any) -> Json:
    return {"/v1/job/new": job(*names, Meta={SUBMITTED: "job run"}, **fields)}


OTHERS = [
    job("idle", "batch-${node.class}", "cart-${node.datacenter}", ID="idle", Namespace="prod", Stop=True),
    job("queue", provider="nomad", ID="queue"),
    job("far", provider="nomad", ID="far", Namespace="prod"),
    job("old", ID="old", Meta={SUBMITTED: "job run"}, Stop=True),
]
STATE = {
    "/v1/catalog/services": {"consul": [], "shop": [], "cart-dc1": [], "pay-dc1": [], "pay-dc2": []},
    "/v1/services": [{"Services": [{"ServiceName": "native"}]}],
    "/v1/jobs": OTHERS,
    **{f"/v1/job/{other['ID']}": other for other in OTHERS},
    "/v1/job/new/allocations": [
        {"ID": "a1", "Name": "new.g[0]", "TaskGroup": "g", "NodeID": "n1", "ClientStatus": "running"}
    ],
    "/v1/node/n1": dict.fromkeys(("ID", "Name", "NodeClass", "NodePool"), "")
    | {"Datacenter": "dc1", "Attributes": {}, "Meta": {}},
}
CART, PAY = "cart-${node.datacenter}", "pay-${node.datacenter}"
REFUSED: dict[str, tuple[Json, Json, str]] = {
    "registered": (job("fresh", "SHOP"), {}, "would join the existing service shop"),
    "in Nomad": (job("native", provider="nomad"), {}, "would join the existing service native"),
    "a node's variable": (job(CART), {}, "may join the existing service cart-dc1"),
    "any name": (job("${meta.service}"), {}, "may join the existing service"),
    "a stopped job": (job("idle"), {}, "would join the service idle of the job prod/idle"),
    "its variable": (job("batch-big"), {}, "may join the service batch-"),
    "two variables": (job("batch-x${meta.a}"), {}, "may join the service batch-"),
    "an idle job in Nomad": (job("queue", provider="nomad"), {}, "of the job dev/queue"),
    "Consul denies": (job("fresh"), {"/v1/catalog/services": 403}, "cannot be checked, since consul .* 403"),
    "Consul hides": (job("fresh"), {"/v1/catalog/services": {}}, "CONSUL_HTTP_TOKEN"),
    "Nomad denies": (job("fresh", provider="nomad"), {"/v1/services": 403}, "cannot be checked"),
    "no list of jobs": (job("fresh"), {"/v1/jobs": 403}, "cannot be checked"),
    "an unreadable job": (job("fresh"), {"/v1/job/idle": 403}, "cannot be checked"),
    "another catalog": (job("fresh", group={"Consul": {"Namespace": "team"}}), {}, "Consul's namespace team"),
    "a new name in it": (job("fresh", ConsulNamespace="team"), earlier("shop", ConsulNamespace="team"), "team"),
    "keys in lower case": (job(group={"services": [{"name": "shop"}]}), {}, "key Services, found services"),
    "a change of provider": (job("shop"), earlier("shop", provider="nomad"), "existing service shop"),
    "taken since its stop": (job("shop"), earlier("shop", Stop=True), "existing service shop"),
    "more than its own": (job(PAY), earlier(PAY), "existing service pay-dc2"),
}
ALLOWED: dict[str, tuple[Json, Json]] = {
    "no service": (job(), {"/v1/jobs": 403, "/v1/catalog/services": 403}),
    "new names": (job("fresh", "fresh-${node.datacenter}", "cart-test", "old", "native"), {}),
    "new in Nomad": (job("shop", "idle", "far", provider="nomad"), {}),
    "unique": (job("${NOMAD_ALLOC_ID}"), {"/v1/catalog/services": 403}),
    "its own": (job("shop"), earlier("shop") | {"/v1/catalog/services": 403}),
    "its own, with a variable": (job(CART), earlier(CART) | {"/v1/jobs": []}),
}


@pytest.fixture(name="agent")
def _agent() -> Iterator[ScriptedAgent]:
    with scripted_agent(public=dict(STATE)) as agent:
        yield agent


def connected(agent: ScriptedAgent, *, consul: bool = True) -> closing[ConnectedSource]:
    return closing(ConnectedSource(Connection("prod", agent.url, agent.url if consul else None, "eu", "dev")))


@pytest.mark.parametrize(("spec", "state", "reason"), REFUSED.values(), ids=REFUSED)
def test_a_job_that_may_join_a_service_needs_force(spec: Json, state: Json, reason: str, agent: ScriptedAgent) -> None:
    agent.public |= state
    with connected(agent) as source:
        with pytest.raises(WriteRefused, match=f"{reason}.*--force allows it"):
            job_to_run(source.nomad, spec, None, force=False)
        source.nomad.register(job_to_run(source.nomad, spec, None, force=True).spec)
    assert agent.writes == ["POST /v1/jobs"]


@pytest.mark.parametrize(("spec", "state"), ALLOWED.values(), ids=ALLOWED)
def test_a_job_that_joins_none_runs(spec: Json, state: Json, agent: ScriptedAgent) -> None:
    agent.public |= state
    with connected(agent) as source:
        source.nomad.register(job_to_run(source.nomad, spec, None, force=False).spec)
    assert agent.writes == ["POST /v1/jobs"]


def test_without_consul_only_nomads_services_can_be_checked(agent: ScriptedAgent) -> None:
    with connected(agent, consul=False) as source:
        with pytest.raises(WriteRefused, match=r"service fresh cannot be checked.*CONSUL_HTTP_ADDR"):
            job_to_run(source.nomad, job("fresh"), None, force=False)
        assert job_to_run(source.nomad, job("fresh", provider="nomad"), None, force=False).id == "new"


def test_each_version_that_a_test_submits_is_judged(agent: ScriptedAgent) -> None:
    with connected(agent) as source:
        source.nomad.register(job("fresh"))
        agent.public["/v1/job/new"] = job("fresh")
        source.nomad.register(job("fresh", "second"))
        with pytest.raises(WriteRefused, match="existing service shop"):
            source.nomad.register(job("shop"))
    assert len(agent.writes) == 2


@pytest.mark.parametrize(
    ("job_id", "name", "namespace", "words"),
    [
        ("a;$(id)", None, None, "'a;$(id)'"),
        ("-web", "prod", "dev", "--name prod --namespace dev -- -web"),
    ],
)
def test_the_hint_to_stop_a_job_can_be_pasted(job_id: str, name: str | None, namespace: str | None, words: str) -> None:
    assert stop_command(job_id, name, namespace) == f"nomad-testkit job stop {words}"
