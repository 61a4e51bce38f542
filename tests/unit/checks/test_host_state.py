"""What the checks read from a host before they judge, and how they explain what they have read."""

from typing import Any

import pytest
from support.detectors.case import cluster_of, host, refusal, shell, stub

from nomad_testkit.checks import (
    RunsVersion,
    agent_token,
    causes,
    host_state,
    identity,
    listeners,
    probe_tasks,
    raft,
    reachability,
    registration,
    scheduling,
    services,
)
from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.confinement import with_confinement
from nomad_testkit.checks.healing import RefusesWrites, leader_of
from nomad_testkit.checks.own_instances import unless
from nomad_testkit.checks.service_jobs import ServiceJob
from nomad_testkit.cluster.answers import Unanswered
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.freshness import Settling
from nomad_testkit.cluster.leaders_view import leader_named_by
from nomad_testkit.cluster.log_lines import messages
from nomad_testkit.errors import AgentApiError
from nomad_testkit.wait import Broken, Ok, Pending

NODE = {"Status": "ready", "SchedulingEligibility": "eligible", "Attributes": {}, "Drivers": {}}


def abilities(*, is_voter: bool = True, node: Any = NODE, in_catalog: bool = True, catalog: Any = ("consul",)) -> Any:
    server = host("servers-0", rpc_address=lambda _: "172.31.0.5:4647")
    server.api.return_value.get.return_value = {"Servers": [{"Address": "172.31.0.5:4647", "Voter": is_voter}]}
    server.api_with.return_value.get.side_effect = [catalog]
    cluster = cluster_of([server], [server], **{"nomad.node.return_value": node})
    cluster.consul.node.return_value = in_catalog
    return host_state.abilities(cluster, server)


@pytest.mark.parametrize(
    ("change", "lost"),
    [
        ({"is_voter": False}, "a vote in nomad's Raft"),
        ({"node": NODE | {"Status": "down"}}, "a ready node in Nomad"),
        ({"node": NODE | {"SchedulingEligibility": "ineligible"}}, "eligibility for jobs"),
        ({"in_catalog": False}, "a node in Consul's catalog"),
        ({"catalog": ()}, "a default token that reads Consul's catalog, as DNS needs"),
        ({"catalog": refusal(403)}, "a default token that reads Consul's catalog, as DNS needs"),
        ({}, "an agent token that Consul accepts"),
    ],
)
def test_each_ability_can_be_lost(fake: Any, change: Any, lost: str) -> None:
    fake(agent_token, seems_accepted=stub(side_effect=[True, bool(change)]))
    fake(host_state, agents_on=lambda *_: ["consul", "nomad"])
    assert lost in abilities() - abilities(**change)


def test_a_host_owns_its_volumes_mounts_and_services_but_not_those_of_tasks() -> None:
    client = host(agents={}, run=shell({"/srv/db": "/srv"}))
    cluster = cluster_of([], [client], **{"nomad.node.return_value": {"HostVolumes": {"db": {"Path": "/srv/db"}}}})
    cluster.consul.node.return_value = {"Services": {"a": {"Service": "cache"}, "_nomad-task-1": {"Service": "web"}}}
    assert host_state.belongings(cluster, client) == {"the mount /srv", "the service cache in Consul's catalog"}


@pytest.mark.parametrize("is_container", [True, False])
def test_only_units_that_nothing_starts_on_demand_have_to_stay(fake: Any, is_container: bool) -> None:
    names = ("app.service", "user@1000.service", "snapd.service")
    shown = [{"Id": name, "ActiveState": "active", "SubState": "running"} for name in names]
    fake(host_state, properties_of_units=lambda *_, **__: shown, is_container=lambda _: is_container)
    staying = [name for name, unit in host_state.units(host()).items() if unit.stays]
    assert staying == (["app.service"] if is_container else ["app.service", "snapd.service"])


@pytest.mark.parametrize(
    ("log", "running", "expected"),
    [
        ([], 5, False),
        ([], 60, True),
        ([(990.0, "[WARN] agent: Coordinate update blocked by ACLs")], 60, False),
        ([(900.0, "[WARN] agent: Coordinate update blocked by ACLs")], 600, True),
    ],
)
def test_a_token_seems_accepted_without_a_recent_refusal(fake: Any, log: Any, running: int, expected: bool) -> None:
    fake(agent_token, logged=lambda *_: messages(log), _clock=lambda _: 1000.0)
    assert agent_token.seems_accepted(host(unit_state=lambda _: stub(active_seconds=running))) == expected


@pytest.mark.parametrize(("named", "error"), [([], "no nomad server"), (["a", "b"], "name as leader a, b")])
def test_there_is_no_leader_unless_all_servers_name_one(named: list[str], error: str) -> None:
    servers = [host(f"servers-{one}", **{"api.return_value.leader.return_value": one}) for one in named]
    with pytest.raises((Unanswered, AgentApiError), match=error):
        leader_of(cluster_of(servers, []), "nomad")


@pytest.mark.parametrize(
    ("driver", "routes", "mistakes", "expected"),
    [
        ("docker", "Iface", [], "its bridge network is gone"),
        ("docker", "Iface\neth0", [], "only on 127.0.0.1"),
        ("exec", "Iface", [], "only on 127.0.0.1"),
        ("docker", "Iface", ["the port is not mapped"], "the port is not mapped"),
    ],
)
def test_a_refused_connection_is_explained(fake: Any, driver: str, routes: str, mistakes: Any, expected: str) -> None:
    group = {"Name": "web", "Networks": [{"Mode": "bridge"}], "Tasks": [{"Driver": driver}]}
    alloc = {"Job": {"TaskGroups": [group]}, "TaskGroup": "web", "NodeID": "n1"}
    client = host(run=shell({"net/route": routes}))
    fake(listeners, network_mistakes=lambda _: mistakes, host_of=lambda *_: client, own_hosts=lambda _: [client])
    fake(listeners, ports_of=stub(), on_loopback_only=lambda *_: ["it listens only on 127.0.0.1"])
    assert expected in listeners.why_refused(stub(), stub(get=lambda _: alloc, nodes=lambda: [{"ID": "n1"}]), "a1")


def test_nomads_service_is_found_under_another_name(fake: Any) -> None:
    server = host("servers-0")
    server.consul.configure_mock(get=lambda *_, **__: [{"ServiceName": "jobs", "Node": "a"}], nodes=list)
    fake(registration, HostIndex=lambda _: stub(find=lambda _: server))
    fake(registration, LatestOutputs=lambda _: stub(instances=lambda name: [stub()] * (name == "jobs")))
    server.consul.health = lambda name, **_: name
    view = registration._observe_nomads(cluster_of([server], []), "nomad", [server])
    assert len(view.answers[0].value) == 1


def test_an_objection_outweighs_a_pass_and_stands_beside_a_symptom() -> None:
    doubt, defect, wait = Pending("it is not ours"), Broken("its job is dead"), Pending("it starts")
    assert unless(Ok(""), [None, doubt]) == doubt
    assert unless(wait, [doubt]) == Pending("it is not ours; it starts")
    assert unless(wait, [doubt, defect]) == Broken("its job is dead\n    it starts")
    assert unless(wait, [Settling("its results are old")]) == wait


@pytest.mark.parametrize(
    ("event", "hint"),
    [
        ("vault.read(kv/a): Code: 403", 'policies = ["web"], which Nomad ignores'),
        ("Failed to pull `a`: lookup registry: no such host", "nomad-testkit image load"),
    ],
)
def test_a_tasks_event_gets_a_hint(fake: Any, event: str, hint: str) -> None:
    fake(causes, unmet=lambda *_: "")
    spec = {"TaskGroups": [{"Name": "web", "Tasks": [{"Vault": {"Policies": ["web"]}}]}]}
    alloc = ParsedAllocation("a", "web[0]", "web", "clients-0", "run", "failed", event)
    assert hint in causes._explained(stub(), stub(id="web", original_id="web", spec=spec), alloc, None).event


def test_two_leaders_are_only_reported_if_that_lasts(fake: Any) -> None:
    old, new = (host(f"servers-{one}", rpc_address=lambda _, one=one: one) for one in "01")
    old.api.return_value.configure_mock(peers=lambda: ["0", "1"], leader=stub(side_effect=["0", "0", "1"]))
    new.api.return_value.configure_mock(peers=lambda: ["0", "1"], leader=lambda: "1")
    fake(raft, LEASE_SECONDS=1e6)
    assert [one.value for one in raft.observe_raft(cluster_of([old, new], []), "nomad").leader] == ["1", "1"]


def test_a_new_server_is_asked_for_its_rpc_address(fake: Any) -> None:
    server = host("servers-0", rpc_address=stub(side_effect=["default", "own"]))
    server.api.return_value.configure_mock(peers=lambda: ["own"], leader=lambda: "own")
    fake(raft, is_shared=lambda _: False, _has_rpc_address=lambda *_: False)
    assert list(raft.observe_raft(cluster_of([server], []), "nomad").addresses.values()) == ["own"]


def test_a_silent_server_is_not_one_without_a_leader() -> None:
    server = host(**{"api.return_value.leader.side_effect": [refusal(500), refusal(None)]})
    assert leader_named_by(server, "consul") == ""
    with pytest.raises(AgentApiError):
        leader_named_by(server, "consul")


def test_an_id_without_a_file_is_taken_from_the_servers(fake: Any) -> None:
    both = host("servers-0")
    both.nomad.configure_mock(members=lambda: "server", nodes=lambda: "client")
    fake(identity, HostIndex=lambda _: stub(current=lambda kind: {both.instance_id: kind}))
    fake(identity, Listed=stub(of=lambda kind: stub(id=kind)))
    (answer,) = identity._known_to_servers(cluster_of([both], [], consul_servers=[]))
    assert list(answer.value.values()) == ["server", "client"]


def test_another_version_or_none_is_not_the_wanted_one() -> None:
    check, answer = RunsVersion("nomad", "1.11.3"), stub(value="1.9.7")
    assert [type(check.judge(observed)) for observed in ((answer,), ())] == [Pending, Pending]


@pytest.mark.parametrize(
    ("event", "kind"), [('pre-run hook "network" failed: failed to pull', NotLookedAt), ("a", Broken)]
)
def test_a_probe_without_dockers_infra_image_is_not_judged(fake: Any, event: str, kind: type) -> None:
    fake(probe_tasks, with_confinement=lambda _, failure: failure, _stderr_of=lambda *_: "")
    alloc = ParsedAllocation("a", "web[0]", "web", "clients-0", "run", "failed", event)
    assert isinstance(probe_tasks.task_state(stub(), host(), stub(), [alloc], "running"), kind)


def test_a_minority_is_written_to_through_its_own_agent() -> None:
    server = host("servers-0")
    RefusesWrites._try(stub(agent="consul"), server)
    assert (server.consul.put_key.called, server.nomad.put_variable.called) == (True, False)


def test_a_cluster_without_clients_runs_no_probe() -> None:
    cluster = cluster_of([], [])
    with probe_tasks.started(cluster, "batch", [], 1) as tasks:
        assert (tasks, probe_tasks.one_client_a_group(cluster), cluster.mock_calls) == ([], [], [])


def test_a_cluster_of_consul_alone_has_no_services_in_nomad() -> None:
    assert services._observe_native(cluster_of([], []), "web") == ()


def test_a_name_is_gone_for_a_job_even_if_others_keep_it(fake: Any) -> None:
    fake(services, service_instances=lambda _: ("another job's",))
    assert services._leftovers(stub(), host(), stub(among=lambda _: ())) == services.GoneView((), False, "")


def test_a_service_without_a_port_is_not_called() -> None:
    assert "without a port" in str(reachability._call(stub(), host(), stub(port=0), None))


def test_a_system_job_is_wanted_everywhere() -> None:
    assert "on every client" in scheduling._wanted(stub(everywhere=True), "running")


def test_a_purged_job_has_no_instances_and_a_parent_has_those_of_its_children() -> None:
    job = stub(spec={}, launches="", **{"nomad.job.side_effect": refusal(404), "history.listed": None})
    job.changes.last_verb.return_value = None
    assert not ServiceJob.read(job, "web", stub()).allocations
    job.configure_mock(launches="periodic", all_allocations=lambda stale: ["b"])
    ServiceJob.read(job, "web", stub())
    job.history.see.assert_called_once_with(["b"])


def test_the_unit_of_a_confined_client_is_read(fake: Any) -> None:
    client = host(
        survey=lambda: {"nomad": stub(unit="nomad.service")}, run=shell({"systemctl cat": "ProtectSystem=strict"})
    )
    assert "ProtectSystem" in with_confinement(client, Broken("permission denied")).reason
