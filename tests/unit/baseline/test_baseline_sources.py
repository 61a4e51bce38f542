"""How what hosts report becomes facts: without secrets, and alike for every deployment."""

import json
from typing import Any

import pytest

from nomad_testkit.baseline import merging
from nomad_testkit.baseline.look import Look
from nomad_testkit.baseline.record import AT_TIMES, VARIES
from nomad_testkit.baseline.sources import agents, firewall, host, logs
from nomad_testkit.baseline.wording import general
from nomad_testkit.cluster.log_lines import messages

SECRET = "hunter2"


def nomad(config: Any) -> Any:
    return agents.configuration("nomad", {"config": {"Version": {"Version": "1.11.3"}, **config}}, general)


@pytest.mark.parametrize(
    "config",
    [
        {"Consuls": [{"Name": "default", "Auth": f"me:{SECRET}", "Token": SECRET}]},
        {"Vaults": [{"Addr": f"https://me:{SECRET}@vault:8200"}]},
        {"Vaults": [{"Addr": f"https://vault:8200/?t={SECRET}"}]},
        {"Server": {"RetryJoin": [f"provider=aws secret_access_key={SECRET}"]}},
        {"Client": {"Meta": {"db": SECRET, "BackupPath": SECRET}, "Options": {"x": SECRET}}},
        {"Plugins": [{"Name": "docker", "Args": [SECRET], "Config": {"auth": [{"Address": SECRET}]}}]},
        {"ASettingOfALaterRelease": SECRET},
    ],
)
def test_a_record_has_no_text_that_is_not_known_to_be_safe(config: Any) -> None:
    assert SECRET not in json.dumps(nomad(config))


def test_free_form_numbers_and_a_nodes_metadata_are_hidden() -> None:
    assert "481516" not in json.dumps(nomad({"Plugins": [{"Name": "a", "Config": {"pin": 481516}}]}))
    facts = agents.node({"NodeClass": "web", "Meta": {"db": SECRET, "rack": ""}}, general)
    assert (facts["node_class"], facts["meta.rack"], SECRET in json.dumps(facts)) == ("web", "", False)


def test_two_deployments_have_the_same_configuration() -> None:
    def of(instance: Any, address: Any, zone: Any) -> Any:
        meta = {"id": instance, "zone": zone, "name": f"ip-{address.replace('.', '-')}.ec2.internal"}
        return nomad({"NodeName": instance, "AdvertiseAddrs": {"HTTP": f"{address}:4646"}, "Client": {"Meta": meta}})

    one = of("i-0123456789abcdef0", "172.31.0.4", "us-east-1a")
    assert one == of("i-0fedcba9876543210", "172.31.16.9", "us-east-1c")
    assert one["AdvertiseAddrs.HTTP"] == "<address>:4646"


def test_the_order_of_an_attributes_items_does_not_matter() -> None:
    one, other = (agents.node({"Attributes": {"os.signals": text}}, general) for text in ("HUP,INT", "INT,HUP"))
    assert one == other


def test_ports_of_tasks_and_random_ones_are_left_out() -> None:
    listeners = """\
tcp LISTEN 0 128 0.0.0.0:22 0.0.0.0:* users:(("sshd",pid=5,fd=3))
tcp LISTEN 0 128 [::]:22 [::]:* users:(("sshd",pid=5,fd=4))
udp UNCONN 0 0 127.0.0.53%lo:53 0.0.0.0:* users:(("systemd-resolve",pid=6,fd=4))
tcp LISTEN 0 128 172.31.0.4:8080 0.0.0.0:* users:(("web",pid=77,fd=3))
tcp LISTEN 0 128 172.31.0.4:25000 0.0.0.0:* users:(("docker-proxy",pid=78,fd=3))
tcp LISTEN 0 128 127.0.0.1:41234 0.0.0.0:* users:(("containerd",pid=8,fd=3))
udp UNCONN 0 0 *:2345 *:* users:(("statsd-client",pid=9,fd=3))"""
    found = host.ports({"ports": listeners, "tasks": "77", "ephemeral": "1024 65535"})
    assert found == {"tcp 22": [host.ANYWHERE], "udp 53": ["loopback"]}


NFTABLES = """\
table inet nomad-fence { # handle 1
\tset banned {
\t\telements = { 10.0.0.9 }
\t}

\tchain output {
\t\ttype filter hook output priority filter; policy drop;
\t\tip daddr 172.31.0.4 tcp dport 9911 counter packets 3 bytes 180 drop comment "hunter2"
\t}

\tchain empty {
\t\ttype filter hook input priority filter; policy accept;
\t}
}
table ip filter {
\tchain DOCKER-USER {
\t\tiifname "docker0" ip daddr 169.254.169.254 drop
\t}
}
"""
IPTABLES = """\
*filter
:INPUT ACCEPT [9:99]
:FORWARD DROP [0:0]
-A FORWARD -m comment --comment "CNI firewall plugin rules" -j CNI-FORWARD
-A FORWARD -i docker0 ! -o docker0 -j ACCEPT
-A FORWARD -i docker0 -p tcp -j REJECT
-A CNI-FORWARD -s 172.26.64.2/32 -j ACCEPT
-A DOCKER-USER -d 169.254.169.254/32 -i docker0 -j DROP
-A DOCKER-USER -j RETURN
*raw
-A PREROUTING -d 172.17.0.2/32 ! -i docker0 -j DROP
*nat
-A POSTROUTING -s 172.17.0.2/32 -d 172.17.0.2/32 -p tcp -m tcp --dport 23817 -j MASQUERADE
"""


def test_a_firewall_has_the_teams_rules_and_not_those_of_tasks() -> None:
    assert firewall.rules(NFTABLES, IPTABLES, general) == {
        "inet nomad-fence output": ["ip daddr <address> tcp dport 9911 drop", "policy drop"],
        "ip filter FORWARD": ["-i docker0 -p tcp -j REJECT", "policy drop"],
        "ip filter DOCKER-USER": ["-d 169.254.169.254/32 -i docker0 -j DROP"],
    }


def test_routes_are_alike_in_every_subnet() -> None:
    def of(subnet: Any) -> Any:
        table = f"""\
default via 172.31.{subnet}.1 dev eth0 proto dhcp src 172.31.{subnet}.4
172.31.{subnet}.0/20 dev eth0 proto kernel scope link src 172.31.{subnet}.4
172.31.{subnet}.1 dev eth0 proto dhcp scope link src 172.31.{subnet}.4
172.17.0.0/16 dev docker0 proto kernel scope link src 172.17.0.1
172.26.64.0/20 dev nomad proto kernel scope link src 172.26.64.1
local 172.31.{subnet}.4 dev eth0 table local proto kernel scope host src 172.31.{subnet}.4"""
        return host.routes({"routes": table}, f"172.31.{subnet}.4")

    assert of(0) == of(16) == {"default": "eth0", "the host's subnet": "eth0", "172.17.0.0/16": "docker0"}


SKIPPED = "[WARN] agent.plugin_loader: plugin not referenced in the configuration, loading skipped: plugin=podman"
REFUSED = '[ERROR] client.vault: cannot renew: error="dial tcp 10.0.0.9:8200: connection refused"'
BUSY = "[WARN] nomad.raft: failed to contact: time=600ms"
STARTED = (1.0, "[INFO] client: started client: node_id=1")


@pytest.mark.parametrize(
    ("log", "is_firm"),
    [
        ([(0.5, SKIPPED), STARTED], True),
        ([STARTED, (2.0, SKIPPED)], False),
        ([(0.5, REFUSED), STARTED], False),
        ([STARTED, (2.0, REFUSED), (20.0, REFUSED), (40.0, REFUSED)], False),
        ([STARTED, (101.0, REFUSED), (106.0, REFUSED), (112.0, REFUSED)], True),
        ([STARTED, (101.0, REFUSED), (101.5, REFUSED), (102.0, REFUSED)], False),
        ([STARTED, (101.0, BUSY), (106.0, BUSY), (112.0, BUSY)], False),
    ],
)
def test_an_agents_error_counts_at_its_start_or_if_it_recurs(log: Any, is_firm: Any) -> None:
    (kind,) = logs.agent_kinds(messages([(0.1, "==> Starting Nomad agent..."), *log]), 100.0, general)
    assert (kind.is_error, kind.is_firm) == (True, is_firm)
    assert "=" not in kind.name


def test_another_programs_errors_are_recorded_without_their_text() -> None:
    lines = [
        f"login of {SECRET} failed",
        "+ echo error",
        "Setting up libgpg-error0 (1.46-1) ...",
        'level=info msg="failed to load an optional plugin"',
    ]
    (kind,) = logs.program_kinds(messages((0.0, line) for line in lines), 100.0, general)
    assert (kind.is_firm, kind.example, SECRET in kind.name) == (True, lines[0], False)


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ([("running", 0), ("running", 0)], None),
        ([("running", 2), ("running", 2)], AT_TIMES),
        ([("running", 2), ("running", 3)], True),
        ([("auto-restart", 1), ("running", 2)], True),
        ([("auto-restart", 1), ("running", 2), ("running", 2)], AT_TIMES),
        ([("auto-restart", 1), ("auto-restart", 1)], True),
        ([("running", 0), ("auto-restart", 0)], AT_TIMES),
    ],
)
def test_a_unit_fails_if_it_keeps_failing(states: Any, expected: Any) -> None:
    units = [host.Unit("a.service", {"SubState": state, "NRestarts": str(count)}) for state, count in states]
    found = merging.over_time([Look(units=[unit]) for unit in units])
    assert found.sections.get("errors a.service", {}).get("a failure") == expected


def test_a_unit_that_starts_on_demand_is_active_only_at_times() -> None:
    active = {"ActiveState": "active", "UnitFileState": "disabled", "TriggeredBy": "a.socket"}
    units = [host.Unit("dbus.service", active), host.Unit("docker.service", {**active, "WantedBy": "a.target"})]
    assert host.active_units(units, general) == {"dbus.service": AT_TIMES, "docker.service": True}


@pytest.mark.parametrize(
    "name",
    [
        "nomad.client.consul.checks",
        "nomad.client.consul.services",
        "nomad.scheduler.allocs.reschedule.attempted",
        "nomad.nomad.event_broker.subscription.request_offset",
        "consul.leaf-certs.entries_count",
    ],
)
def test_a_gauge_that_an_event_sets_is_not_recorded(name: str) -> None:
    answer = {"Gauges": [{"Name": name}, {"Name": "nomad.client.allocations.running"}]}
    assert agents.gauges(answer, general) == {"nomad.client.allocations.running": True}


def test_only_metrics_of_both_last_intervals_are_regular() -> None:
    found = merging.over_intervals([{"old": True}, {"both": True}, {"both": True, "new": True}])
    assert found == {"old": AT_TIMES, "both": True, "new": AT_TIMES}


def test_a_group_has_what_any_host_has_and_the_lowest_limit() -> None:
    one: Any = {"metrics nomad": {"leader": True}, "limits nomad": {"files": 256}, "node": {"rack": "a"}}
    other: Any = {"metrics nomad": {}, "limits nomad": {"files": 8192}, "node": {"rack": "b"}}
    assert merging.over_hosts([one, other]) == {**one, "node": {"rack": VARIES}}
