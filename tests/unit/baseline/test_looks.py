"""What a record keeps of a host's output, and what it calls unseen. tests/journeys/nightly looks at real hosts."""

from contextlib import nullcontext
from dataclasses import replace
from typing import Any

import pytest
from support.detectors.case import cluster_of, host, refusal, shell, stub

from nomad_testkit.agents.agent import Agent
from nomad_testkit.audit.findings import Finding, Report
from nomad_testkit.baseline import look, merging, observer
from nomad_testkit.baseline.comparison import Comparison
from nomad_testkit.baseline.difference import Difference, require_no_loss
from nomad_testkit.baseline.look import Look
from nomad_testkit.baseline.record import AT_TIMES, TASK_STARTS, Group, Record
from nomad_testkit.baseline.sources import agents
from nomad_testkit.baseline.sources.host import UNLIMITED, Unit, routes
from nomad_testkit.baseline.sources.logs import Kind
from nomad_testkit.baseline.units import with_unit
from nomad_testkit.baseline.wording import hidden
from nomad_testkit.checks.probe_tasks import Started
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.log_lines import messages
from nomad_testkit.redaction import HIDDEN
from nomad_testkit.wait import Broken, Deadline, Ok

RUNNING = "LoadState=loaded\nActiveState=active\nSubState=running\nUnitFileState=enabled"
UNITS = [
    f"Id=nomad.service\n{RUNNING}\nMainPID=7\nTasksMax=512",
    f"Id=app.service\n{RUNNING}\nMainPID=8\nMemoryMax=infinity",
    f"Id=run-r1.service\n{RUNNING}\nTransient=yes",
    f"Id=snapd.service\n{RUNNING}",
]
EMPTY = "default-tasks,packaged units,simulated sysctls,defaults,user-data,nftables,iptables,mounts,sysctls,resolves"
OUTPUT = dict.fromkeys([*EMPTY.split(","), "process 1", "tasks"], "") | {
    "clock": "1000",
    "container": "systemd-nspawn",
    "units": "\n\n".join(UNITS),
    "process 8": "Max open files 1024 4096\nUser: app",
    "journal app.service": "990.0 web app[8]: level=info msg=failed\n991.0 web app[8]: cannot open the database",
    "definition app.service": "[Service]\nExecStart=/bin/app",
    "properties": "Id=app.service\nFragmentPath=/etc/app\nMainPID=8\nLimitNOFILE=65536\nLimitNOFILESoft=1024",
    "unit file /etc/app": "[Service]\nLimitNOFILE=1024:65536",
    "ports": "tcp LISTEN 0 128 *:4646 *:*",
    "ephemeral": "32768 60999",
    "routes": "default via 172.31.0.1 dev eth0",
    "end": "",
}
SELF = {"config": {"Version": {"Version": "1.11.3"}, "Region": "eu"}, "stats": {"client": {"node_id": "n1"}}}
NETWORK = {"Mode": "host", "Addresses": [{"Family": "ipv4", "Alias": "default", "Address": "172.31.0.5"}]}
NODE = {"HostVolumes": {"db": {"Path": "/srv/db"}}, "NodeResources": {"NodeNetworks": [NETWORK]}}


@pytest.fixture
def looked(fake: Any) -> Any:
    def looked(
        *,
        without: str = "",
        answer: Any = SELF,
        log: str = "==> Starting Nomad agent",
        allocations: Any = (),
        **more: str,
    ) -> Look:
        text = "".join(f"\036{name}\n{text}\n" for name, text in (OUTPUT | more).items() if name != without)
        running = {"nomad": Agent("nomad", pid=7, unit="nomad.service"), "consul": Agent("consul")}
        run = stub(side_effect=shell({"section clock": text, "stat -L": "0:root:0:root:777"}))
        client = host(run=run, known_agents=running, discover=lambda: running)
        client.connect_through_shell.return_value.agent.side_effect = [answer]
        cluster = cluster_of([], [client], **{"nomad.node.return_value": NODE, "target.region": "eu-west-1"})
        cluster.nomad.get.return_value = allocations
        fake(look, read_files=lambda *_: {}, logged=lambda *_: messages([(900.0, log)]))
        found = look.look_at(cluster, client, {"exec": "a1"}, None)
        assert "ec2.eu-west-1.amazonaws.com consul.service.consul" in run.call_args_list[0].args[0]
        return found

    return looked


def test_a_look_has_the_hosts_own_units_and_their_limits(looked: Any) -> None:
    found = looked(**{"simulated sysctls": "vm.swappiness /etc/sysctl.d/90-team.conf"})
    assert [unit.name for unit in found.units] == list(found.definitions) == ["app.service"]
    limits = found.sections["limits app.service"]
    assert (limits["user"], limits["limit of open files"], limits["limit of memory"]) == ("app", 1024, UNLIMITED)
    assert found.sections["limits nomad"]["limit of tasks"] == 512
    assert [name for name in found.written if name.startswith("unit ")] == ["unit app.service"]
    assert found.written["effect app.service"] == {"LimitNOFILE": "1024:65536"}
    assert found.unapplied == {"LimitNOFILE", "vm.swappiness"}


def test_a_look_has_errors_ports_routes_and_the_node(looked: Any) -> None:
    found = looked()
    assert found.last_lines == {"app.service": "cannot open the database"}
    assert [kind.example for kind in found.logs["app.service"]] == ["cannot open the database"]
    assert (list(found.sections["ports"]), found.sections["routes"]) == (["tcp 4646"], {"default": "eth0"})
    assert found.sections["config nomad"]["Region"] == "eu"
    assert found.sections["node"]["host_volume.db writers"] == ["anyone", "root"]
    assert "host_network.default" in found.sections["node"]
    assert list(found.unseen) == ["task exec"]


@pytest.mark.parametrize(
    ("defect", "unseen", "why"),
    [
        ({"without": "end"}, {"units", "limits", "ports", "errors"}, "needs root"),
        ({"without": "ports"}, {"ports"}, "needs `ss`"),
        ({"without": "routes"}, {"routes"}, "needs `ip`"),
        ({"log": "[INFO] agent: a later line"}, {"errors nomad", "warnings nomad"}, "does not go back"),
        ({"answer": {}}, {"config nomad"}, "the token may not read it"),
        ({"answer": refusal(500, "it is down")}, {"config nomad", "node"}, "it is down"),
    ],
)
def test_what_cannot_be_read_is_unseen_and_not_empty(looked: Any, defect: Any, unseen: set[str], why: str) -> None:
    found = looked(**defect)
    assert unseen <= {section for section in found.unseen if why in found.unseen[section]}
    assert unseen.isdisjoint(found.sections)


def test_consuls_settings_have_its_meta_and_no_secret_number() -> None:
    config = {"Version": "1.22.0", "Token": 123456, "Interval": "10s"}
    facts = agents.configuration("consul", {"DebugConfig": config, "Meta": {"rack": "true"}}, str)
    assert facts == {"Version": "1.22.0", "Token": HIDDEN, "Interval": "10s", "NodeMeta.rack": "true"}


def test_what_comes_and_goes_between_two_looks_is_never_a_loss() -> None:
    looks = [Look({"ports": {"tcp 22": True, "tcp 80": True}}), Look({"ports": {"tcp 22": True}})]
    assert merging.over_time(looks).sections["ports"] == {"tcp 22": True, "tcp 80": AT_TIMES}


def test_a_section_is_unseen_if_no_host_has_shown_it() -> None:
    blind = merging.HostFacts(unseen={"ports": "no ss", "task exec": "no probe"})
    assert merging.unseen_on([blind, blind]) == blind.unseen
    assert merging.unseen_on([blind, merging.HostFacts()]) == {"task exec": "no probe"}


CLIENT, OTHER = host(known_agents={}), host("servers-0", known_agents={})


@pytest.fixture
def watch(fake: Any) -> Any:
    def watch(seen: Look, *, outcome: Any = None, metrics: Any = ("12:00", {"nomad.uptime": True})) -> Any:
        fake(observer, look_at=lambda *_: seen, metrics_of=lambda *_: metrics, agents_of=lambda *_: ["nomad"])
        fake(observer, asdict=lambda _: {})
        probes = [Started(CLIENT, stub(driver="exec"), outcome)] if outcome is not None else []
        watching = observer.Observer(cluster_of([OTHER], [CLIENT], example=None), probes)
        watching.look()
        return watching

    return watch


@pytest.mark.parametrize(
    ("outcome", "facts", "unseen"),
    [
        (Ok("a1"), {TASK_STARTS: True}, None),
        (Broken("no chroot"), {TASK_STARTS: False}, None),
        (NotLookedAt("a user"), None, "needs a user"),
    ],
)
def test_a_probe_speaks_for_its_own_group(watch: Any, outcome: Any, facts: Any, unseen: Any) -> None:
    record = watch(Look(), outcome=outcome).record()
    clients = record.groups["clients"]
    assert (clients.sections.get("task exec"), clients.unseen.get("task exec")) == (facts, unseen)
    assert "task exec" not in record.groups["servers"].sections
    assert list(record.details.values()) == ["no chroot"] * isinstance(outcome, Broken)


def test_metrics_are_recorded_or_else_unseen(watch: Any) -> None:
    assert "nomad.uptime" in watch(Look()).record().groups["clients"].sections["metrics nomad"]
    assert watch(Look(), metrics="no token").record().groups["clients"].unseen == {"metrics nomad": "no token"}


def test_a_finding_is_recorded_for_its_hosts_only(watch: Any, fake: Any) -> None:
    fake(observer, audit=lambda _: Report((Finding("swap", "warning", ("clients-0",), "swap is on", "Remove it."),)))
    watching = watch(Look())
    watching.audit()
    groups = watching.record().groups
    assert [list(groups[name].sections.get("findings", ())) for name in groups] == [[], ["swap: swap is on"]]


def test_only_a_new_error_that_occurs_now_is_watched(watch: Any) -> None:
    error = Kind("message 12ab", is_error=True, is_firm=False, is_current=True, example="cannot connect")
    sound = Record({"clients": Group({}), "servers": Group({})})
    watching = watch(Look(logs={"nomad": [error]}))
    assert watching.may_have_a_new_error(sound)
    assert not watching.may_have_a_new_error(watching.record())
    assert not watch(Look(logs={"nomad": [replace(error, is_current=False)]})).may_have_a_new_error(sound)


def test_a_new_finding_gets_a_second_audit(watch: Any, fake: Any) -> None:
    loss = Difference("clients", "findings", "swap: swap is on", None, True, is_loss=True)
    watching = watch(Look())
    fake(observer, compare=stub(side_effect=[Comparison([loss]), Comparison()]), is_final=lambda loss, _: False)
    fake(watching, audit=stub(), _await_metrics=stub())
    require_no_loss(watching.compared_with(Record({}), within=1e6).losses, "yesterday")
    watching.audit.assert_called_once()


@pytest.mark.parametrize("is_enough", [True, False])
def test_a_probed_cluster_is_completed_unless_one_look_is_enough(fake: Any, is_enough: bool) -> None:
    watching, stated = stub(unapplied=lambda: ["LimitNOFILE"]), list[str]()
    fake(observer, Observer=lambda *_: watching, started=stub(return_value=nullcontext()))
    fake(observer, one_client_a_group=lambda _: [stub(host=CLIENT, probes=["exec"])])
    fake(observer.substitutions, record=stated.extend)
    with observer.probed(cluster_of([], [CLIENT]), is_enough=lambda _: is_enough):
        assert watching.complete.called != is_enough
    assert observer.started.call_args.args[2] == [(CLIENT, "exec")]
    assert "cannot apply LimitNOFILE" in stated[0]


def test_the_routes_of_dhcp_are_not_the_hosts_own() -> None:
    subnet = "172.31.0.0/20 dev eth0 proto kernel src 172.31.0.5"
    resolver = "172.31.0.2 dev eth1 proto dhcp src 172.31.0.5"
    assert routes({"routes": f"{subnet}\n{resolver}"}, "172.31.0.5") == {"the host's subnet": "eth0"}


def test_a_list_and_a_switch_keep_their_types() -> None:
    config = {"Version": "1.22.0", "Ports": [2, 1], "EnableTokenPersistence": True, "Nothing": None}
    assert agents.configuration("consul", {"DebugConfig": config}, str) == config | {
        "Ports": ["1", "2"],
        "NodeMeta": None,
    }


@pytest.mark.parametrize(
    ("section", "key", "value", "shown"),
    [
        ("config nomad", "Client.GCInterval", 60 * 10**9, "1 min"),
        ("limits nomad", "limit of memory", 2 << 30, "2 GiB"),
        ("config nomad", "Region", "(hidden:ab)", HIDDEN),
    ],
)
def test_a_value_is_shown_with_its_unit(section: str, key: str, value: Any, shown: str) -> None:
    assert with_unit(section, key, value) == shown


def test_nothing_that_may_be_a_secret_has_a_checksum() -> None:
    assert (hidden("password", "swordfish"), hidden("motd", "swordfish") == HIDDEN) == (HIDDEN, False)
    assert agents.configuration("nomad", {"config": {"Version": "1", "Token": True}}, str) == {
        "Version": "1",
        "Token": True,
    }


def test_a_unit_that_is_down_once_is_watched() -> None:
    down = Look(units=[Unit("app.service", {"ActiveState": "activating", "SubState": "auto-restart"})])
    assert merging.over_time([down]).doubtful == {("errors app.service", merging.UNIT_FAILURE)}


def test_the_wait_for_metrics_ends_with_the_wanted_interval(watch: Any, fake: Any) -> None:
    watching = watch(Look())
    published = {one: iter(["12:00", "12:10", "12:20"]) for one in (CLIENT, OTHER)}
    fake(observer, metrics_of=lambda one, *_: (next(published[one]), {}))
    watching._await_metrics(Deadline.after(60), dict.fromkeys(watching._intervals, 2))
    assert list(watching._intervals[CLIENT, "nomad"]) == ["12:00", "12:10"]


@pytest.mark.parametrize(
    ("status", "volume", "doubted"),
    [
        ("running", {"Source": "db"}, {"tcp 80", "host_volume.db writers"}),
        ("complete", {"Source": "db"}, {"host_volume.db writers"}),
        ("running", {"Source": "db", "ReadOnly": True}, {"tcp 80"}),
    ],
)
def test_a_tasks_port_and_volume_are_no_facts_of_its_host(looked: Any, status: str, volume: Any, doubted: Any) -> None:
    job = {"TaskGroups": [{"Name": "web", "Volumes": {"data": volume}}]}
    resources = {"Shared": {"Ports": [{"Label": "http", "Value": 80}]}}
    allocation = {"ClientStatus": status, "TaskGroup": "web", "Job": job, "AllocatedResources": resources}
    found = looked(allocations=[allocation], ports="tcp LISTEN 0 128 *:4646 *:*\ntcp LISTEN 0 128 *:80 *:*")
    facts = {**found.sections["ports"], **found.sections["node"]}
    assert {key for key, value in facts.items() if value == AT_TIMES} == doubted


@pytest.mark.parametrize(("probes", "of_tasks"), [((), []), (("a1",), ["nomad.client.allocs.memory.rss"])])
def test_only_a_probes_gauges_are_facts_of_its_host(probes: tuple[str, ...], of_tasks: list[str]) -> None:
    gauges = [
        {"Name": "nomad.client.allocations.running", "Labels": {"node_id": "n1"}},
        {"Name": "nomad.client.allocs.memory.rss", "Labels": {"alloc_id": "a1"}},
        {"Name": "nomad.client.allocs.memory.cache", "Labels": {"alloc_id": "of-a-job"}},
    ]
    assert list(agents.gauges({"Gauges": gauges}, str, probes)) == ["nomad.client.allocations.running", *of_tasks]


@pytest.mark.parametrize(
    ("lines", "kept"),
    [
        (["Starting up", "cannot load a plugin", "API listen on /run/docker.sock", "failed to delete a task"], 1),
        (["Starting docker.service", "cannot load a plugin"], 1),
        (["failed to delete a task"], 0),
    ],
)
def test_what_a_runtime_logs_about_containers_is_no_fact_of_its_host(looked: Any, lines: list[str], kept: int) -> None:
    journal = "\n".join(f"990.0 web dockerd[8]: {line}" for line in lines)
    found = looked(units=f"Id=docker.service\n{RUNNING}", **{"journal docker.service": journal})
    assert [kind.example for kind in found.logs["docker.service"]] == ["cannot load a plugin"] * kept


def test_a_link_that_a_task_has_needed_has_no_route_of_its_host() -> None:
    lines = ["default via 172.31.0.1 dev eth0", "10.88.0.0/16 dev podman0 proto kernel", "172.26.64.0/20 dev nomad"]
    assert routes({"routes": "\n".join(lines)}, "172.31.0.5") == {"default": "eth0"}
