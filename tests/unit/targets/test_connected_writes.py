"""Without --allow-faults, no client of a connected cluster changes what others made."""

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from typing import Any

import pytest
from support.fakes.scripted_agent import ScriptedAgent, scripted_agent

from nomad_testkit.errors import AgentApiError, WriteRefused
from nomad_testkit.jobs.owner import SUBMITTED
from nomad_testkit.jobs.stopping import SUBMISSION
from nomad_testkit.targets.connected.connection import Connection
from nomad_testkit.targets.connected.source import ConnectedSource

Write = Callable[[Any, Any], object]

OWN, OTHERS = "nomad-testkit-own", "nomad-testkit-of-another-process"


def marked(name: str, mark: str = "m1") -> dict[str, Any]:
    return {"Name": name, "Meta": {SUBMISSION: mark}}


STATE = {
    f"/v1/namespace/{OTHERS}": marked(OTHERS),
    "/v1/job/theirs": {"ID": "theirs"},
    "/v1/job/ours": {"ID": "ours", "Meta": {SUBMITTED: "job run"}},
    "/v1/allocation/a1": {"JobID": "theirs", "Namespace": "dev"},
    "/v1/allocation/a2": {"JobID": "nomad-testkit-web-1", "Namespace": "dev"},
    "/v1/deployment/d1": {"JobID": "theirs", "Namespace": "dev"},
    "/v1/job/hog/plan": {"Annotations": {"PreemptedAllocs": [{"Namespace": "prod", "JobID": "web"}]}},
    "/v1/catalog/services": {"consul": [], "shop": []},
    "/v1/jobs": [],
    "/v1/session/list": [{"ID": "s1"}],
    "/v1/kv/app/": ["app/theirs"],
    "/v1/kv/app/theirs": [{}],
    "/v1/var/app/theirs": {},
}
REFUSED: dict[str, Write] = {
    "replace a job": lambda nomad, consul: nomad.register({"ID": "theirs"}),
    "stop a job": lambda nomad, consul: nomad.deregister("theirs"),
    "stop a job by python-nomad": lambda nomad, consul: nomad.raw.job.deregister_job("theirs"),
    "scale a job": lambda nomad, consul: nomad.put("/v1/job/theirs/scale", {}),
    "restart its allocation": lambda nomad, consul: nomad.put("/v1/client/allocation/a1/restart", {}),
    "fail its deployment": lambda nomad, consul: nomad.put("/v1/deployment/fail/d1", {}),
    "another namespace": lambda nomad, consul: nomad.in_namespace("prod").register({"ID": "new"}),
    "preempt": lambda nomad, consul: nomad.register({"ID": "hog"}),
    "join a service": lambda nomad, consul: nomad.register(
        {"ID": "new", "TaskGroups": [{"Name": "g", "Services": [{"Name": "shop"}]}]}
    ),
    "end a session": lambda nomad, consul: consul.put("/v1/session/destroy/s1", None),
    "a transaction": lambda nomad, consul: consul.put("/v1/txn", [{"KV": {"Verb": "set", "Key": "app/theirs"}}]),
    "another region": lambda nomad, consul: nomad.put("/v1/jobs?region=us", {"Job": {"ID": "new"}}),
    "several regions": lambda nomad, consul: nomad.register({"ID": "new", "Multiregion": {"Regions": []}}),
    "a region in the body": lambda nomad, consul: nomad.put("/v1/jobs", {"Job": {"ID": "new"}, "Region": "us"}),
    "another job in the body": lambda nomad, consul: nomad.put("/v1/job/theirs/scale", {"Job": {"ID": "new"}}),
    "a job in lower case": lambda nomad, consul: nomad.put("/v1/job/new", {"job": {"ID": "new"}}),
    "tag a version": lambda nomad, consul: nomad.put("/v1/job/theirs/versions/good/tag", {}),
    "leave the prefix, encoded": lambda nomad, consul: consul.put("/v1/kv/nomad-testkit%2F..%2Fapp/theirs", ""),
    "delete a namespace": lambda nomad, consul: nomad.delete(f"/v1/namespace/{OTHERS}"),
    "take over a namespace": lambda nomad, consul: nomad.put(f"/v1/namespace/{OTHERS}", marked(OTHERS)),
    "an unmarked namespace": lambda nomad, consul: nomad.put(f"/v1/namespace/{OWN}", {"Name": OWN}),
    "a namespace without the prefix": lambda nomad, consul: nomad.put("/v1/namespace/new", marked("new")),
    "another namespace in the body": lambda nomad, consul: nomad.put(f"/v1/namespace/{OWN}", marked(OTHERS)),
    "a namespace of Consul": lambda nomad, consul: consul.put(f"/v1/namespace/{OWN}", marked(OWN)),
    "drain": lambda nomad, consul: nomad.put("/v1/node/n1/drain", {}),
    "overwrite a variable": lambda nomad, consul: nomad.put_variable("app/theirs", {}),
    "overwrite a key": lambda nomad, consul: consul.put_key("app/theirs", ""),
    "leave the prefix": lambda nomad, consul: consul.put_key("nomad-testkit/../app/theirs", ""),
    "delete a key by python-consul2": lambda nomad, consul: consul.raw.kv.delete("app/theirs"),
    "delete a tree": lambda nomad, consul: consul.delete_key("app/", recurse=True),
    "remove a member": lambda nomad, consul: consul.force_leave("db"),
}
ALLOWED: dict[str, Write] = {
    "parse": lambda nomad, consul: nomad.parse(""),
    "log in": lambda nomad, consul: nomad.put("/v1/acl/login", {}),
    "a session": lambda nomad, consul: consul.put("/v1/session/create", {}),
    "a transaction": lambda nomad, consul: consul.put(
        "/v1/txn", [{"KV": {"Verb": "get", "Key": "app/theirs"}}, {"KV": {"Verb": "set", "Key": "app/new"}}]
    ),
    "a test's job elsewhere": lambda nomad, consul: nomad.in_namespace("other").deregister("nomad-testkit-web-1"),
    "a new job": lambda nomad, consul: nomad.register({"ID": "new"}),
    "a job of `job run`": lambda nomad, consul: nomad.deregister("ours"),
    "a test's job": lambda nomad, consul: nomad.put("/v1/job/nomad-testkit-web-1/dispatch", {}),
    "its allocation": lambda nomad, consul: nomad.put("/v1/allocation/a2/stop", {}),
    "a new key": lambda nomad, consul: consul.put_key("app/new", ""),
    "a new variable": lambda nomad, consul: nomad.put_variable("app/new", {}),
    "the kit's keys": lambda nomad, consul: consul.delete_key("nomad-testkit/", recurse=True),
}


@pytest.fixture(name="agent")
def _agent() -> Iterator[ScriptedAgent]:
    with scripted_agent(public=dict(STATE)) as agent:
        yield agent


def connected(agent: ScriptedAgent, **how: Any) -> closing[ConnectedSource]:
    return closing(ConnectedSource(Connection("prod", agent.url, agent.url, "eu", "dev", **how)))


@pytest.mark.parametrize("write", REFUSED.values(), ids=REFUSED)
def test_what_others_made_is_changed_only_with_permission(write: Write, agent: ScriptedAgent) -> None:
    with connected(agent) as source, pytest.raises(WriteRefused, match=r"found prod, .*--allow-faults"):
        write(source.nomad, source.consul)
    assert agent.writes == []
    with connected(agent, allows_faults=True) as source:
        write(source.nomad, source.consul)
    assert len(agent.writes) == 1


@pytest.mark.parametrize("write", ALLOWED.values(), ids=ALLOWED)
def test_the_users_own_things_need_none(write: Write, agent: ScriptedAgent) -> None:
    with connected(agent) as source:
        write(source.nomad, source.consul)
    assert len(agent.writes) == 1


def test_a_process_may_change_and_delete_what_it_has_created(agent: ScriptedAgent) -> None:
    with connected(agent) as source:
        assert source.consul is not None
        source.consul.put_key("mine/a", "")
        source.nomad.register({"ID": "mine"})
        agent.public |= {"/v1/kv/mine/a": [{}], "/v1/kv/mine/": ["mine/a"], "/v1/job/mine": {"ID": "mine"}}
        source.consul.put_key("mine/a", "again")
        source.consul.delete_key("mine/", recurse=True)
        source.nomad.deregister("mine")
        agent.public["/v1/session/create"] = {"ID": "s2"}
        source.consul.put("/v1/session/create", {})
        source.consul.put("/v1/session/destroy/s2", None)
        for of_others in ("s1", "one-that-began-later"):
            with pytest.raises(WriteRefused):
                source.consul.put(f"/v1/session/destroy/{of_others}", None)
    assert len(agent.writes) == 7


@pytest.mark.parametrize(
    "write",
    [
        lambda nomad: nomad.delete(f"/v1/namespace/{OWN}"),
        lambda nomad: nomad.put(f"/v1/namespace/{OWN}", marked(OWN)),
        lambda nomad: nomad.register({"ID": "new"}),
        lambda nomad: nomad.deregister("theirs"),
        lambda nomad: nomad.delete_variable("app/theirs"),
    ],
)
def test_a_namespace_counts_as_own_while_it_has_its_mark(write: Callable[[Any], None], agent: ScriptedAgent) -> None:
    with connected(agent) as source:
        source.nomad.put(f"/v1/namespace/{OWN}", marked(OWN))
        nomad = source.nomad.in_namespace(OWN)
        agent.public[f"/v1/namespace/{OWN}"] = marked(OWN, "m2")
        with pytest.raises(WriteRefused):
            write(nomad)
        agent.public[f"/v1/namespace/{OWN}"] = marked(OWN)
        write(nomad)
        with pytest.raises(WriteRefused, match="would preempt"):
            nomad.register({"ID": "hog"})
    assert len(agent.writes) == 2


def test_the_address_may_have_a_path(agent: ScriptedAgent) -> None:
    agent.url += "/api/v1/nomad"
    with connected(agent) as source:
        source.nomad.parse("")
    assert agent.writes == ["POST /api/v1/nomad/v1/jobs/parse"]


@pytest.mark.parametrize(
    "path",
    [
        "/v1/client/gc",
        "/v1/client/allocation/a1/gc",
        "/v1/client/allocation/a1/restart",
        "/v1/client/allocation/a1/exec?task=t",
        "/v1/client/allocation/a1/%72estart",
        "/v1/client/allocation/a1%2Frestart",
        "/v1//client/allocation/a1/restart",
        "/v1/job/%2e%2e/client/allocation/a1/restart",
        "/v1/var/..%2Fclient/gc",
        "/v1/job/theirs/action?action=flush",
        "/v1/job/%2Faction",
        "/v1/agent/keyring/install",
        "/v1/agent/keyring/remove",
        "/v1/agent/keyring/use",
        "/v1/of/a/later/release",
        "/v2/jobs",
    ],
)
def test_a_get_that_is_not_a_known_read_needs_permission(path: str, agent: ScriptedAgent) -> None:
    with connected(agent) as source, pytest.raises(WriteRefused, match=r"^GET /v.*--allow-faults"):
        source.nomad.get(path)
    assert {sent for _, sent, _ in agent.requests} <= {"/v1/allocation/a1", "/v1/job/theirs"}
    agent.requests.clear()
    with connected(agent, allows_faults=True) as source, pytest.raises(AgentApiError, match="404"):
        source.nomad.get(path)
    assert len(agent.requests) == 1


def test_the_libraries_and_redirects_pass_the_same_guard(agent: ScriptedAgent) -> None:
    agent.public["/v1/nodes"] = (307, {"Location": "/v1/client/gc"})
    with connected(agent) as source:
        assert source.consul is not None
        for call in (
            partial(source.nomad.raw.client.gc_allocation.garbage_collect, "a1"),
            source.nomad.raw.client.gc_all_allocations.garbage_collect,
            partial(source.nomad.get, "/v1/nodes"),
            partial(source.consul.raw.http.get, print, "/v1/agent/service/deregister/shop"),
        ):
            with pytest.raises(WriteRefused):
                call()


READS = {
    "nomad": """/.well-known/jwks.json /v1//jobs /v1/job/action /v1/job/team/web /v1/job/a%2Fperiodic-1/summary
        /v1/job/web/scale /v1/job/web/actions /v1/job/web/versions /v1/agent/keyring/list /v1/node/pool/all/nodes
        /v1/client/allocation/a1/stats /v1/client/fs/logs/a1 /v1/var/app/restart /v1/operator/snapshot /v1/metrics
        /v1/acl/token/self /v1/client/allocation/a2/restart""",
    "consul": """/v1/kv/ /v1/kv/a//b%0Ac /v1/kv/client/gc /v1/agent/service/registers /v1/health/service/a/b
        /v1/query/shop/execute /v1/config/service-defaults/shop /v1/operator/keyring /v1/snapshot /ui/""",
}


@pytest.mark.parametrize("product", READS)
def test_reads_and_the_tests_own_allocations_need_no_permission(product: str, agent: ScriptedAgent) -> None:
    with connected(agent) as source:
        for path in READS[product].split():
            with pytest.raises(AgentApiError, match="404"):
                getattr(source, product).get(path)


@pytest.mark.parametrize(
    ("listed", "expected"), [({"consul": [], "web": []}, {"consul", "web"}), ({}, None), (403, None)]
)
def test_services_that_consul_may_hide_are_unknown(
    listed: Any, expected: set[str] | None, agent: ScriptedAgent
) -> None:
    agent.public["/v1/catalog/services"] = listed
    with connected(agent) as source:
        assert source.writes.services("consul", "dev") == expected
