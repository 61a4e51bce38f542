"""The verdict on a rollout, from what the agents answer before and after it."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from support.fakes.recorded_cluster import recorded
from support.labs.fault_lab import recording_hosts

from nomad_testkit import Cluster
from nomad_testkit.audit import Finding, Report
from nomad_testkit.audit.waivers import parse_waivers
from nomad_testkit.errors import AgentApiError, CheckFailed
from nomad_testkit.operations import Baseline
from nomad_testkit.operations.joining import HostsJoined, Membership
from nomad_testkit.results.acceptances import Accepted, accepting, utc_today
from nomad_testkit.results.result import Result
from nomad_testkit.results.values import located
from nomad_testkit.results.verdict import judge
from nomad_testkit.scenarios.rollout import rehearsal as baseline
from nomad_testkit.scenarios.rollout.rehearsal import (
    Client,
    NoStaleServices,
    new_findings,
    stored_objects,
    undrained,
)
from nomad_testkit.wait import Ok, Pending

NO_ACLS = AgentApiError("nomad", "url", 400, "ACL support disabled")
JOB = {"ID": "web", "Namespace": "shop", "Type": "service", "Status": "running", "Stop": False, "ParentID": ""}
JOB |= {"Periodic": False, "ParameterizedJob": False}


class Api:
    """An agent with fixed answers by path."""

    def __init__(self, **answers: Any) -> None:
        self.answers = {"jobs": [], "vars": [], "acl/tokens": NO_ACLS, "nodes": [], **answers}

    def get(self, path: str, **_: object) -> Any:
        if isinstance(answer := self.answers[path.removeprefix("/v1/")], Exception):
            raise answer
        return answer

    def in_namespace(self, _: str) -> Api:
        return self

    def variable(self, path: str) -> Any:
        return self.get(f"var/{path}")

    def nodes(self) -> Any:
        return self.get("nodes")


def cluster_with(nomad: Api, consul: Api | None = None, **more: Any) -> Cluster:
    agents = ("consul", "nomad") if consul else ("nomad",)
    facts = {"hosts": [], "names": {"i-1": "clients-0"}, "run_id": "nt-1", "refresh": lambda: None, **more}
    return cast("Cluster", SimpleNamespace(nomad=nomad, consul=consul, agents=agents, has=agents.__contains__, **facts))


def test_only_what_is_meant_to_last_and_can_be_read_is_stored() -> None:
    others = ({"Type": "batch"}, {"Stop": True}, {"Status": "dead"}, {"ParentID": "web"})
    nomad = Api(
        jobs=[
            JOB,
            {**JOB, "ID": "cron", "Type": "batch", "Periodic": True},
            *({**JOB, "ID": "x", **o} for o in others),
        ],
        vars=[{"Path": path, "Namespace": "shop"} for path in ("fine", "sealed")],
        **{"var/fine": {"Items": {}}, "var/sealed": AgentApiError("nomad", "url", 500, 'no such key "1" in keyring')},
    )
    tokens = [{"AccessorID": "a"}, {"AccessorID": "b", "AuthMethod": "jwt"}, {"AccessorID": "c", "ExpirationTime": "1"}]
    assert stored_objects(cluster_with(nomad, Api(**{"acl/tokens": tokens}))) == {
        "the job web in shop",
        "the job cron in shop",
        "the variable fine in shop",
        "Consul's ACL token a",
    }


@pytest.mark.parametrize(
    ("last_drain", "status", "problem"),
    [
        ("today", "complete", ""),
        ("yesterday", "complete", "clients-0 (i-1) was terminated without a drain while it ran web[0]"),
        ("yesterday", "running", "clients-0 (i-1) was terminated without a drain while it ran web[0]"),
        ("today", "lost", "clients-0 (i-1) was terminated before its drain had moved web[0]"),
    ],
)
def test_a_missing_drain_is_found_in_nomads_records(last_drain: str, status: str, problem: str) -> None:
    allocations = [{"Name": "web[0]", "ClientStatus": status, "Job": {"Type": "service"}}]
    nomad = Api(nodes=[{"ID": "n", "LastDrain": {"StartedAt": last_drain}}], **{"node/n/allocations": allocations})
    before = {"i-1": Client("n", "yesterday", ("web[0]",))}
    assert "".join(undrained(cluster_with(nomad), before)).partition(";")[0] == problem
    assert list(undrained(cluster_with(nomad, hosts=[SimpleNamespace(instance_id="i-1")]), before)) == []


@pytest.mark.parametrize(("version", "named"), [("1.9.7+ent", True), ("1.10.0", True), ("1.10.1", False)])
def test_a_nomad_that_cuts_its_drain_short_is_named(version: str, named: bool) -> None:
    allocations = [{"Name": "web[0]", "ClientStatus": "lost", "Job": {"Type": "service"}}]
    node = {"ID": "n", "Version": version, "LastDrain": {"StartedAt": "today"}}
    nomad = Api(nodes=[node], **{"node/n/allocations": allocations})
    (problem,) = undrained(cluster_with(nomad), {"i-1": Client("n", "", ("web[0]",))})
    assert ("exits 5 s into drain_on_shutdown" in problem) is named


def test_a_service_of_a_terminated_client_is_stale() -> None:
    listed = [{"ServiceName": "web", "Address": "10.0.0.1", "Port": 80, "NodeID": "old"}]
    nomad = Api(services=[{"Namespace": "shop", "Services": [{"ServiceName": "web"}]}], **{"service/web": listed})
    server = SimpleNamespace(nomad=nomad, instance_id="i-0", private_ip="10.0.0.2", address="10.0.0.2")
    cluster = cluster_with(nomad, nomad_servers=[server])
    assert NoStaleServices(("old",)).verdict(cluster) == Pending("Nomad still lists web at 10.0.0.1:80")
    assert NoStaleServices(("other",)).verdict(cluster) == Ok("none is listed")


def finding(rule: str, found: str) -> Finding:
    return Finding(rule, "warning", ("clients-2",), found, "Mend it.")


@pytest.mark.parametrize(
    ("rule", "found", "is_new"),
    [("old", "nomad 1.11.3 on i-0b: TLS is off", False), ("old", "consul: TLS is off", True), ("new", "TLS", True)],
)
def test_a_finding_is_new_unless_only_its_hosts_and_numbers_differ(rule: str, found: str, is_new: bool) -> None:
    assert bool(new_findings([finding("old", "nomad 1.9.7 on i-0a: TLS is off")], [finding(rule, found)])) == is_new


@pytest.mark.parametrize(
    ("absent", "node", "seen"),
    [
        (("consul",), None, "web-0 is not an alive member of Consul"),
        ((), {}, "web-0 is not registered in Nomad"),
        ((), {"Status": "initializing"}, "web-0 is initializing in Nomad"),
        (
            (),
            {"Status": "ready", "Drivers": {}},
            "web-0 has no healthy driver docker, which jobs on the old hosts use",
        ),
    ],
)
def test_a_host_that_has_not_joined_says_why(absent: tuple[str, ...], node: Any, seen: str) -> None:
    assert HostsJoined(tuple(recording_hosts(1, 0)), ("docker",)).judge(
        (Membership("web-0", absent, node),)
    ) == Pending(seen)


def test_another_port_is_a_new_finding() -> None:
    old = [finding("open", "port 4646 of 10.0.0.1")]
    assert [len(new_findings(old, [finding("open", f"port {port} of 10.0.0.2")])) for port in (4646, 4647)] == [0, 1]


def test_the_hosts_of_a_recorded_cluster_have_joined() -> None:
    cluster: Any = recorded("healthy")
    assert HostsJoined(tuple(cluster.hosts)).verdict(cluster) == Ok(f"{len(cluster.hosts)} hosts have joined")


def before(monkeypatch: pytest.MonkeyPatch, *objects: str, found: tuple[Finding, ...] = (), **more: Any) -> Baseline:
    monkeypatch.setattr(baseline, "audit", lambda _: Report(found))
    monkeypatch.setattr(Baseline, "_settled", lambda _: [])
    cluster = cluster_with(Api(), **{"require": lambda **_: None, **more})
    return Baseline(cluster, (), {}, objects, (), Report(not_checked={"blind": "needs SSH"}))


def test_the_verdict_lists_every_problem(monkeypatch: pytest.MonkeyPatch) -> None:
    def traffic() -> None:
        raise CheckFailed("3 requests were lost")

    host = type("Host", (), {"instance_id": "i-1", "instance": SimpleNamespace(image_id="ami-1")})()
    with pytest.raises(CheckFailed) as caught:
        before(monkeypatch, "the job web in shop", hosts=[host]).verify(ami="ami-2", also=[traffic])
    other = f"expected every host to run ami-2, but {host} runs ami-1"
    lines = [f"{other} (and 2 more)", f"- {other}", "- lost the job web in shop", "- 3 requests were lost"]
    assert str(caught.value).splitlines() == lines


def test_with_a_handler_an_early_failure_hides_no_later_one(monkeypatch: pytest.MonkeyPatch) -> None:
    failures: list[CheckFailed] = []
    taken = before(monkeypatch, "the job web in shop", found=(finding("imdsv1", "HttpTokens is optional"),))
    taken.verify(within=0, on_failure=failures.append)
    assert [str(one).split()[:2] for one in failures] == [["lost", "the"], ["new", "audit"]]


def test_a_new_finding_fails_unless_it_is_waived_or_could_not_be_seen_before(monkeypatch: pytest.MonkeyPatch) -> None:
    taken = before(monkeypatch, found=(finding("imdsv1", "HttpTokens is optional"), finding("blind", "something")))
    with pytest.raises(CheckFailed, match=r"^new audit finding: imdsv1 on clients-2: HttpTokens is optional; [^\n]*$"):
        taken.verify(within=0)
    taken.verify(within=0, waivers=parse_waivers(["imdsv1: our agents are old"], ["imdsv1"], "ini"))


def not_drained(host: str, places: dict[str, str]) -> Result:
    nomad = SimpleNamespace(nodes=lambda: [{"ID": "n"}], get=lambda path: [])
    cluster: Any = SimpleNamespace(hosts=[], nomad=nomad, names={"i-1": host})
    before = Baseline(cluster, (), {"i-1": Client("n", "", ("web[0]",))}, (), (), Report())
    (failure,) = before._undrained()
    return located(failure, places)


@pytest.mark.parametrize(
    ("host", "places", "is_covered"),
    [
        ("gpu-pool-7", {"gpu-pool": "gpu-pool"}, True),
        ("batch-0", {"batch": "batch/gpu-pool"}, True),  # it was renamed
        ("web-0", {"web": "web"}, False),
        ("web-0", {}, False),
    ],
)
def test_an_accepted_missing_drain_covers_only_its_group(host: str, places: dict[str, str], is_covered: bool) -> None:
    known = not_drained("gpu-pool-0", {"gpu-pool": "gpu-pool"})
    accepted = [Accepted(known.id, known.values, "It needs no drain.")]
    assert bool(accepting(not_drained(host, places), accepted, utc_today())) == is_covered


def test_an_accepted_missing_drain_without_a_group_asks_for_its_renewal() -> None:
    found = not_drained("web-0", {"web": "web/nomad_clients"})
    old = Accepted(found.id, ("found",), "Known.", file=Path("a.toml"))
    (failure,) = judge((), [found], (), [old], utc_today()).failures
    assert "accept it again" in failure.remedy


@pytest.mark.parametrize(("services", "named"), [((), []), (("web[0]",), ["web-0", "idle-0"])])
def test_the_groups_without_a_drain_do_not_depend_on_where_a_service_ran(services: Any, named: list[str]) -> None:
    nodes = [{"ID": "web"}, {"ID": "idle"}, {"ID": "drained", "LastDrain": {"StartedAt": "today"}}]
    nomad = SimpleNamespace(nodes=lambda: nodes, get=lambda path: [])
    before = {name: Client(name, "", services if name == "web" else ()) for name in ("idle", "web", "drained")}
    cluster: Any = SimpleNamespace(hosts=[], nomad=nomad, names={name: f"{name}-0" for name in before})
    assert [text.partition(" ")[0] for text in undrained(cluster, before)] == named
