"""What an audit cannot observe is not checked: it neither passes nor fails. tests/hosts/audit observes real hosts."""

from importlib import import_module
from typing import Any

import pytest
from support.detectors.case import cluster_of, host, refusal, shell, stub

from nomad_testkit.agents.agent import Agent
from nomad_testkit.audit import rule, rules, served
from nomad_testkit.audit.bundled.loss import _joins_by_consul
from nomad_testkit.audit.facts import AgentFacts, Cloud, HostFacts
from nomad_testkit.audit.findings import Report
from nomad_testkit.audit.on_disk import OnDisk
from nomad_testkit.audit.result import apply_waivers
from nomad_testkit.audit.rule import NotChecked
from nomad_testkit.audit.waivers import Waiver
from nomad_testkit.errors import HostError, UsageError
from nomad_testkit.ssh import CommandResult

observe = import_module("nomad_testkit.audit.observe")  # the package has a function of that name


def facts_of(machine: Any, *roles: str) -> HostFacts:
    return HostFacts(machine, machine.name, frozenset(roles), Cloud())


def agent_with(name: Any, config: Any, *roles: str) -> AgentFacts:
    return AgentFacts(facts_of(host(), *roles), Agent(name), {"config": config, "DebugConfig": config})


@pytest.mark.parametrize(
    ("files", "output", "why"),
    [
        ([[]], ["\036clock\n1000\n\036end\n"], ""),
        (HostError("no files"), [], "no files"),
        ([[]], HostError("no shell"), "no shell"),
        ([[]], ["\036clock\n1000\n"], "needs root"),
    ],
)
def test_a_host_whose_script_does_not_end_is_not_checked(fake: Any, files: Any, output: Any, why: str) -> None:
    fake(observe, _as_running=stub(side_effect=files))
    printed = stub(side_effect=output)
    facts = facts_of(host(run=lambda *_, **__: stub(stdout=printed(), stderr="")))
    observe._run_script(facts, [])
    if why:
        with pytest.raises(NotChecked, match=why):
            facts.section("clock")
    else:
        assert facts.section("clock") == "1000"


def test_a_host_without_ssh_is_only_asked_through_its_api(fake: Any) -> None:
    fake(observe, asdict=lambda _: {"nomad_clients": ["clients"]}, connections=lambda _: [])
    client = host(has_ssh=False, known_agents={})
    client.api.return_value.agent.return_value = {"stats": {"client": {"node_id": "n1"}}}
    cluster = cluster_of([], [client], ["ec2", "dedicated"], **{"nomad.node": lambda one: {"ID": one}})
    (facts,) = observe.observe(cluster).hosts
    assert (str(facts.sections), list(facts.agents), facts.node) == ("needs SSH", ["nomad"], {"ID": "n1"})
    client.run.assert_not_called()
    with pytest.raises(NotChecked, match="needs an EC2 API"):
        facts.cloud._ask("images", list)


def test_the_tokens_of_consul_are_tried_through_the_shell(fake: Any) -> None:
    fake(observe, served_certificates=lambda _: {}, _tokenless=lambda *_: "reads", is_accepted=lambda _: False)
    client = host(agents={})
    client.connect_through_shell.return_value.agent.return_value = {"DebugConfig": {"ACLsEnabled": True}}
    observe._query(cluster_of([], [client]), facts := facts_of(client))
    assert (facts.agents["consul"].tokenless, facts.agents["consul"].is_token_accepted) == ("reads", False)


def test_a_host_that_refuses_a_login_is_not_checked() -> None:
    client = host(known_agents={})
    type(client).agents = property(stub(side_effect=HostError("no login")))
    observe._query(cluster_of([], [client], agents=()), facts := facts_of(client))
    assert "no login" in str(facts.sections)


@pytest.mark.parametrize(("error", "is_checked"), [(refusal(404), True), (refusal(403), False)])
def test_only_a_missing_api_counts_as_empty(error: Exception, is_checked: bool) -> None:
    cluster = cluster_of([host()], [], **{"nomad.get.side_effect": error})
    assert (observe._of_leader(cluster, "nomad", "/v1/acl/tokens") is None) == is_checked


def test_settings_that_a_token_may_not_read_are_not_checked() -> None:
    with pytest.raises(NotChecked, match="needs a token"):
        agent_with("nomad", None).setting("ACL.Enabled", False)


NOMAD = {"Addresses": {"HTTP": "a", "RPC": "b"}, "Ports": {"HTTP": 1, "RPC": 2}}
CONSUL = {"HTTPSAddrs": ["tcp://a:1"], "GRPCTLSAddrs": ["tcp://b:2"], "RPCBindAddr": "c:3"}


@pytest.mark.parametrize(
    ("name", "config", "addresses"),
    [
        ("nomad", NOMAD, []),
        ("nomad", NOMAD | {"TLSConfig": {"EnableHTTP": True, "EnableRPC": True, "CertFile": "/pem"}}, ["a:1"]),
        ("nomad", NOMAD | {"TLSConfig": {"EnableRPC": True, "CertFile": "/pem"}}, ["b:2"]),
        ("consul", CONSUL | {"TLS": {"GRPC": {"CertFile": "/pem"}}}, ["tcp://a:1", "tcp://b:2"]),
        ("consul", CONSUL | {"CertFile": "/pem"}, ["tcp://a:1", "c:3"]),
    ],
)
def test_each_configured_certificate_is_read_and_asked_for(name: str, config: Any, addresses: list[str]) -> None:
    agent = agent_with(name, config, f"{name}_servers")
    assert [address for address, _ in served._listeners(agent)] == addresses
    assert list(observe._reported_paths(agent)[2]) == ["/pem"] * bool(addresses)


def test_a_setting_that_an_option_or_a_later_file_overrides_is_not_compared() -> None:
    files = {"/a": [("region", "eu"), ("datacenter", "east"), ("name", "web")], "/b": [("name", "db")]}
    on_disk = OnDisk(files, ["-dc=west"])
    assert list(on_disk.compared("nomad", "/a", {"Region": "us"})) == [("region", "eu", "us")]


def test_a_command_that_cannot_run_is_refused() -> None:
    with pytest.raises(UsageError, match="`/etc/hosts` was rejected: Permission denied"):
        facts_of(host(run=shell({"": CommandResult(126, "", "Permission denied")}))).run("/etc/hosts")


def test_a_waiver_is_unused_only_if_its_rule_was_checked() -> None:
    waivers = [Waiver("swap", "on purpose"), Waiver("disk-space", "on purpose")]
    result = apply_waivers(Report(not_checked={"disk-space": "needs SSH"}, passed=("swap",)), waivers, {})
    assert [one.rule for one in result.unused] == ["swap"]


def test_a_rule_needs_a_reason_and_an_id_of_its_own() -> None:
    def judge(_: Any) -> None:
        """Our services must not be paged out."""

    with pytest.raises(UsageError, match="without a docstring"):
        rule("swap-on", "warning", remedy="Remove it.")(lambda _: None)
    with pytest.raises(UsageError, match="expected a new id"):
        rule(rules()[0].id, "warning", remedy="Remove it.")(judge)


def test_a_setting_of_a_block_that_is_not_set_is_none() -> None:
    assert agent_with("nomad", {"Vault": None}).required_setting("Vault.Addr") is None


def test_the_keyring_is_read_with_the_configuration(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nomad_testkit.audit.on_disk.read_files", lambda _, paths: dict.fromkeys(paths, "key"))
    assert OnDisk.read(stub(), Agent("nomad"), "/opt/nomad") == OnDisk({}, (), "key")


@pytest.mark.parametrize(("pid", "joins"), [(7, True), (0, False)])
def test_nomad_joins_by_a_consul_that_the_run_does_not_know_if_it_runs(pid: int, joins: bool) -> None:
    agent = agent_with("nomad", {"Consul": {}})
    agent.host.host = host(known_agents={"consul": Agent("consul", pid=pid)})
    assert _joins_by_consul(agent) == joins
