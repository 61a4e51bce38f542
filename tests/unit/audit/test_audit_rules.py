"""How rules are registered and applied, and what they read. tests/support/detectors has the cases of each rule."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from nomad_testkit.agents.agent import Agent
from nomad_testkit.audit import AgentFacts, ClusterFacts, HostFacts, NotChecked, Rule, rule, rules
from nomad_testkit.audit.connections import connections
from nomad_testkit.audit.facts import Cloud
from nomad_testkit.audit.firewall import blocking_rule
from nomad_testkit.audit.judge import judge
from nomad_testkit.audit.result import apply_waivers
from nomad_testkit.audit.rule import Keyed, Suspicion
from nomad_testkit.baseline.sources.findings import finding_result
from nomad_testkit.errors import UsageError
from nomad_testkit.modules.ports import Port
from nomad_testkit.scenarios.rollout.rehearsal import new_findings
from nomad_testkit.ssh import CommandResult

DENYING = "table inet f {\nchain in {\ntype filter hook input priority 0; policy drop;\n"


def host(name="clients-0", agent="nomad", role="nomad_clients", sections=None, config=None, zone="a"):
    instance = SimpleNamespace(group=name.partition("-")[0], availability_zone=zone)
    real = SimpleNamespace(instance=instance, private_ip=name)
    facts = HostFacts(real, name, frozenset([role]), Cloud(), sections=sections or {})  # type: ignore[arg-type]
    defaults = {"DataDir": "/d", "EnableRemoteScriptChecks": False, "DisableRemoteExec": True}
    observed = {"config" if agent == "nomad" else "DebugConfig": defaults | (config or {})}
    facts.agents[agent] = AgentFacts(facts, Agent(agent), observed)
    return facts


def report(rule_id, *hosts):
    return judge(ClusterFacts(hosts, Cloud(client=str)), [one for one in rules() if one.id == rule_id])


@pytest.mark.parametrize(
    ("rule_id", "config", "found"),
    [
        ("tls-unverified", {"TLS": {"InternalRPC": {"VerifyOutgoing": True, "VerifyIncoming": True}}}, "Hostname"),
        ("tls-unverified", {"VerifyOutgoing": True, "VerifyServerHostname": True}, "without VerifyIncoming"),
        ("tls-unverified", {"VerifyServerHostname": True, "VerifyIncomingRPC": True}, None),
        ("acls-disabled", {"ACLsEnabled": True, "ACLResolverSettings": {"ACLDefaultPolicy": "allow"}}, "is allow"),
        ("remote-execution", {"DisableRemoteExec": False}, "disable_remote_exec"),
        ("remote-execution", {"EnableRemoteScriptChecks": True, "ACLsEnabled": True}, None),
        ("server-leaves", {"LeaveOnTerm": False, "SkipLeaveOnInt": False}, None),
    ],
)
def test_a_consul_server_is_judged_by_its_settings(rule_id, config, found):
    findings = report(rule_id, host("servers-0", "consul", "consul_servers", config=config)).findings
    assert [found in finding.found for finding in findings] == ([True] if found else [])


@pytest.mark.parametrize(("zones", "count"), [("abc", 0), ("aab", 2), ("aabbc", 0), ("aaabc", 3), ("a", 0)])
def test_no_zone_may_hold_so_many_servers_that_the_rest_is_no_quorum(zones, count):
    servers = [host(f"servers-{at}", role="nomad_servers", zone=zone) for at, zone in enumerate(zones)]
    assert sum(len(finding.hosts) for finding in report("quorum-in-one-zone", *servers).findings) == count


def test_hosts_with_one_cause_are_one_finding_and_one_without_a_shell_hides_none():
    hosts = [host(f"clients-{at}", sections={"root-disk": f"{80 + at}% 9000000 1%"}) for at in (10, 2)]
    blind = host("clients-0")
    blind.sections = NotChecked("needs SSH")
    found = report("disk-space", blind, *hosts)
    assert [finding.hosts for finding in found.findings] == [("clients-2", "clients-10")]
    assert (found.not_checked, found.passed) == ({"disk-space": "needs SSH"}, ())


@pytest.mark.parametrize(
    ("rules_", "is_closed"),
    [
        ("-A INPUT -p udp -m udp --dport 8301 -j DROP", True),
        ("-A INPUT ! -i lo -p udp -m multiport --dports 53,8000:9000 -j REJECT", True),
        ('iifname != "lo" udp dport { 53, 8301 } reject', True),
        ("-A INPUT -s 10.0.0.0/8 -p udp --dport 8301 -j ACCEPT\n-A INPUT -p udp --dport 8301 -j DROP", False),
        ("-A INPUT -i eth1 -p udp --dport 8301 -j DROP", False),
        ("tcp dport 8301 drop\nudp dport 18301 drop", False),
        ("ip saddr { 10.0.0.0/8, 127.0.0.0/8 } accept\nudp dport 8301 drop", False),
        ("ip saddr 192.168.0.0/16 accept\nudp dport 8301 drop", True),
        ("ip saddr != 10.0.0.0/8 udp dport 8301 drop", False),
        ("ip saddr @friends accept\nudp dport 8301 drop", False),
        (DENYING + 'iif "lo" accept\nct state established,related accept\ntcp dport 22 accept', True),
        (DENYING + "udp dport { 4648, 8300-8302 } accept", False),
        ("chain out {\ntype filter hook output priority 0;\nudp dport 8301 drop", False),
        (":INPUT DROP [0:0]\n:FORWARD DROP [0:0]\n-A FORWARD -o docker0 -j ACCEPT", True),
        (":INPUT ACCEPT [0:0]\n:FORWARD DROP [0:0]\n-A DOCKER-ISOLATION-STAGE-2 -j DROP", False),
        ("table ip a {\nudp dport 8301 accept\ntable ip b {\nudp dport 8301 drop", True),
    ],
)
def test_a_hosts_firewall_is_read_in_its_order(rules_, is_closed):
    assert bool(blocking_rule(rules_, "10.0.0.5", Port("udp", 8301, "gossip"))) is is_closed


def test_the_datacenter_of_connected_servers_is_not_their_zone():
    servers = [host(f"servers-{at}", role="nomad_servers", zone="dc1") for at in range(3)]
    found = judge(ClusterFacts(servers, Cloud()), [one for one in rules() if one.id == "quorum-in-one-zone"])
    assert (found.findings, list(found.not_checked)) == ((), ["quorum-in-one-zone"])


def test_a_value_that_the_parser_quotes_is_hidden():
    said = "1\nAt 3:1: key 'encrypt \"pUqJrVyVRj5jsiYEkM/tFQ==\"' expected start of object"
    (finding,) = report("config-invalid", host(sections={"nomad.validate": said})).findings
    assert "pUqJ" not in finding.found


def test_no_rule_passes_without_hosts():
    assert judge(ClusterFacts([], Cloud()), rules()).passed == ()


def own(name, function):
    return Rule(name, "error", "host", "", "why", "how", False, function)


def test_a_rule_that_raises_fails_alone_with_its_line():
    def broken(host):
        return host.agents["vault"]

    found = judge(ClusterFacts([host()], Cloud()), [own("broken", broken), own("next", lambda host: "swap")])
    said = f"the rule failed at {__file__}:{broken.__code__.co_firstlineno + 1}: KeyError: 'vault'"
    assert [(one.rule, one.severity, one.found) for one in found.findings] == [
        ("broken", "error", said),
        ("next", "error", "swap"),
    ]
    assert (found.not_checked, found.passed) == ({"broken": said}, ())


def test_a_mistyped_setting_is_an_error_of_its_rule():
    facts = host(config={"Telemetry": {"PrometheusMetrics": False}, "Drain": None})
    agent, path = facts.agents["nomad"], "Telemetry.prometheus_metrics"
    assert [agent.setting("Drain.Deadline"), agent.setting("Other", None)] == [None, None]
    found = judge(ClusterFacts([facts], Cloud()), [own("mine", lambda _: ["on"] if agent.setting(path) else [])])
    (error,) = found.findings
    assert (error.severity, found.passed) == ("error", ())
    assert f"no setting {path}; did you mean PrometheusMetrics?" in error.found
    with pytest.raises(NotChecked, match="did you mean PrometheusMetrics"):
        agent.required_setting(path)


@pytest.mark.parametrize(
    ("stderr", "said"), [("", "vector is not installed"), ("sh: 1: comand: not found", "rejected: sh: 1: comand")]
)
def test_a_missing_binary_is_a_finding_and_a_rejected_command_an_error(stderr, said):
    facts = host()
    facts.host.run = lambda command, **_: CommandResult(127, "", stderr)
    mine = own("mine", lambda host: [] if host.run("command -v vector") else ["vector is not installed"])
    found = judge(ClusterFacts([facts], Cloud()), [mine])
    assert ([said in one.found for one in found.findings], bool(found.not_checked)) == ([True], bool(stderr))


def test_a_finding_with_a_key_is_the_same_in_other_words():
    def audited(key, text):
        found = judge(ClusterFacts([host()], Cloud()), [own("mine", lambda host: Keyed(key, text))])
        (entry,) = apply_waivers(found, (), {}).entries()
        assert entry.found == text
        return found.findings, finding_result(entry, "failed")

    before, result = audited("swap=/swapfile", "the host swaps")
    reworded, same = audited("swap=/swapfile", "tasks may be paged out")
    other, _ = audited("swap=/dev/xvdb", "the host swaps")
    assert (result.values, result.sentences) == (same.values, same.sentences) == (("swap=/swapfile",), ())
    assert (new_findings(before, reworded), new_findings(before, other)) == ([], [*other])


def test_a_suspicion_is_a_warning_of_its_own():
    mine = own("mine", lambda host: ["swap", Suspicion("swap", "that it is used")])
    found = [(one.severity, one.found) for one in judge(ClusterFacts([host()], Cloud()), [mine]).findings]
    assert found == [("error", "swap"), ("warning", "swap (not confirmed: that it is used)")]


@pytest.mark.parametrize(
    ("client", "is_skewed"), [("1.11.3", False), ("1.10.0", False), ("1.9.7", True), ("2.1.0", True)]
)
def test_nomad_2_0_follows_1_11(client, is_skewed):
    server = host("servers-0", role="nomad_servers", config={"Version": {"Version": "2.0.0"}})
    found = report("version-skew", server, host(config={"Version": {"Version": client}}))
    assert (bool(found.findings), found.not_checked) == (is_skewed, {})


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("My Rule", "error"), "id: found 'My Rule'"),
        (("mine", "fatal"), "expected error or warning"),
        (("imdsv1", "error"), "a new id"),
    ],
)
def test_a_wrong_rule_is_refused(arguments, error):
    def mine(host):
        """A reason."""

    rules()
    with pytest.raises(UsageError, match=error):
        rule(*arguments, remedy="")(mine)


def test_the_connections_grow_linearly():
    config = {"Ports": {"RPC": 4647, "Serf": 4648}, "Client": {"MinDynamicPort": 20000, "MaxDynamicPort": 32000}}
    servers = [host(f"servers-{at}", role="nomad_servers", config=config) for at in range(3)]
    clients = [host(f"clients-{at}", config=config) for at in range(200)]
    found = connections(ClusterFacts([*servers, *clients], Cloud()))
    assert {one.receiver for one in found} == {*servers, *clients}
    assert len(found) < 6 * len(clients)


@pytest.mark.parametrize(
    ("acls", "is_accepted", "level", "counts"),
    [
        (True, False, "INFO", (1, 0)),
        (True, True, "warn", (0, 0)),
        (True, True, "ERR", (0, 1)),
        (False, False, "", (0, 0)),
    ],
)
def test_an_agent_token_is_missing_only_if_consul_refuses_it(acls, is_accepted, level, counts):
    facts = host(agent="consul", config={"ACLsEnabled": acls, "Logging": {"LogLevel": level}})
    facts.agents["consul"].is_token_accepted = is_accepted
    found = report("agent-token-missing", facts)
    assert (len(found.findings), len(found.not_checked)) == counts


def test_the_next_image_is_that_of_the_template_or_the_launch_configuration() -> None:
    clients = {"ec2": Mock(), "autoscaling": Mock()}
    versions = clients["ec2"].describe_launch_template_versions
    versions.return_value = {"LaunchTemplateVersions": [{"LaunchTemplateData": {"ImageId": "ami-1"}}]}
    configurations = clients["autoscaling"].describe_launch_configurations
    configurations.return_value = {"LaunchConfigurations": [{"ImageId": "ami-2"}]}
    cloud = Cloud(lambda service: clients[service])
    assert cloud.next_image({"AutoScalingGroupName": "a", "LaunchTemplate": {"LaunchTemplateId": "lt-1"}}) == "ami-1"
    assert cloud.next_image({"AutoScalingGroupName": "b", "LaunchConfigurationName": "b"}) == "ami-2"
    versions.assert_called_once_with(LaunchTemplateId="lt-1", Versions=["$Default"])
