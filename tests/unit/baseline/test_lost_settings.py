"""What the team had set for an agent or a unit, and is now empty or back at its default, is one loss."""

import json
from dataclasses import replace
from typing import Any

import pytest

from nomad_testkit.agents.agent import Agent, AgentName
from nomad_testkit.baseline.acceptance import Acceptance
from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.merging import HostFacts, as_group
from nomad_testkit.baseline.record import Record
from nomad_testkit.baseline.settings.agent_names import written
from nomad_testkit.baseline.sources.directives import Directives
from nomad_testkit.redaction import HIDDEN

KILL, CLASS, IMAGES = "Client.MaxKillTimeout", "Client.NodeClass", "Plugins.docker.Config.gc.0.image"
VOLUME = "Client.HostVolumes.a."


def record(*hosts: HostFacts) -> Record:
    return Record({"web": as_group({f"web-{number}": one for number, one in enumerate(hosts)}, ())})


def told(old: HostFacts, new: HostFacts) -> str:
    """Compare with a stored record; an exclamation mark begins each loss."""
    stored = json.dumps(record(old).describe())
    assert "swordfish" not in stored
    found = compare(Record.from_description(json.loads(stored)), record(new)).differences
    return "; ".join(f"!{one}" if one.is_loss else str(one) for one in found if one.key != "Version")


def agent(text: str, reported: Any, *flags: str, name: AgentName = "nomad", **sections: Any) -> HostFacts:
    running = Agent(name, arguments=("agent", "-region=a", *flags), config_paths=("/c",))
    section = f"config {name}"
    return HostFacts({section: reported, **sections}, written={section: written(running, {"/c/a": text}, str)})


def kill(value: str) -> HostFacts:
    return agent(f'client {{ max_kill_timeout = "{value}" }}', {KILL: value})


WEB = agent('{"client": {"node_class": "web"}}', {CLASS: "web"}, node={"node_class": "web"})
KEY = agent('encrypt = "swordfish"', {"EncryptKey": HIDDEN}, name="consul")


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (kill("10m"), agent("", {KILL: "30s"}), "!max_kill_timeout is no longer set: 10m -> 30s"),
        (kill("10m"), agent("", {KILL: "45s", "Version": "9"}), "!max_kill_timeout is no longer set: 10m -> 45s"),
        (replace(kill("10m"), written={}), agent("", {KILL: "30s"}), "!max_kill_timeout is no longer set: 10m -> 30s"),
        (replace(kill("10m"), written={}), kill("10m"), ""),
        (kill("10m"), kill("30s"), "!max_kill_timeout is back at its default: 10m -> 30s"),
        (kill("10m"), kill("1m"), "max_kill_timeout 10m -> 1m"),
        (kill("10m"), kill("600s"), ""),
        (kill("30s"), agent("", {KILL: "30s"}), ""),
        (
            agent("", {"UI.Enabled": True}),
            agent("", {"UI.Enabled": False, "Version": "9"}),
            "the default of ui.enabled true -> false",
        ),
        (WEB, agent("", {CLASS: ""}, node={"node_class": ""}), "!node_class is no longer set (was web)"),
        (WEB, agent("", {CLASS: "db"}, "-node-class", "db", node={"node_class": "db"}), "node_class web -> db"),
        (
            agent('server { job_gc_threshold = "4h" }', {"Server.JobGCThreshold": "4h"}),
            agent("", {"Server.JobGCThreshold": ""}),
            "job_gc_threshold is no longer set (was 4h)",
        ),
        (
            agent('plugin "docker" { config { gc { image = false } } }', {IMAGES: False}),
            agent("", {"Plugins": None}),
            "!plugin.docker.config.gc.image is no longer set (was false)",
        ),
        (
            agent('data_dir = "/a"', {"DataDir": "/a", "PluginDir": "/a/p"}),
            agent('data_dir = "/b"', {"DataDir": "/b", "PluginDir": "/b/p"}),
            "data_dir /a -> /b",
        ),
        (
            agent("ports { grpc = 8502 }", {"GRPCPort": 8502, "GRPCAddrs": ["a"]}, name="consul"),
            agent("", {"GRPCPort": -1, "GRPCAddrs": []}, name="consul"),
            "!Consul's ports.grpc is no longer set: 8502 -> -1",
        ),
        (
            agent("", {"Client.Meta.rack": "a"}, "-meta", "rack=a"),
            agent("", {}),
            "!meta.rack is no longer set (was a)",
        ),
        (
            agent("", {"Client.Enabled": False, KILL: "10m"}),
            agent("", {"Client.Enabled": False, KILL: ""}),
            "max_kill_timeout is no longer set (was 10m)",
        ),
        (
            WEB,
            agent('client { node_class = "" }', {CLASS: ""}, node={"node_class": ""}),
            "!node_class is now empty (was web)",
        ),
        (
            agent('client { max_kill_timeout = "10m" }', {KILL: "10m", f"{KILL}HCL": "10m"}),
            agent("", {KILL: "30s", f"{KILL}HCL": ""}),
            "!max_kill_timeout is no longer set: 10m -> 30s",
        ),
        (
            agent('client { host_volume "a" { path = "/a" } }', {VOLUME + "Path": "/a", VOLUME + "Name": "a"}),
            agent("", {}),
            "!host_volume.a.path is no longer set (was /a)",
        ),
        (KEY, agent('encrypt = ""', {"EncryptKey": HIDDEN}, name="consul"), "!Consul's encrypt is now empty"),
        (KEY, agent("", {"EncryptKey": HIDDEN}, "-encrypt", "other", name="consul"), ""),
    ],
)
def test_agents(old: HostFacts, new: HostFacts, expected: str) -> None:
    assert told(old, new) == expected


def unit(text: str, shown: str | None = None, name: str = "a.service", more: Any = (), **sections: Any) -> HostFacts:
    """Unless it is `shown` otherwise, systemd reports the text."""
    output = dict.fromkeys(("packaged units", "simulated sysctls", "container"), "")
    output["properties"] = f"Id=a\nFragmentPath=/etc/a\nRestart=no\n{text if shown is None else shown}"
    output |= {"defaults": "Restart=no", "unit file /etc/a": f"[Service]\nNice=1\n{text}", **dict(more)}
    found = Directives(output, {"a": name}, str)
    return HostFacts(sections, written=found.written, context=found.context)


ALWAYS, SECRET, HOURLY = unit("Restart=always"), unit("Environment=DB=swordfish"), unit("OnUnitActiveSec=1h", "")
OF_A_FILE = unit("EnvironmentFile=-/e", more={"environment /e": "DB=set"})


def running_with(variables: str) -> HostFacts:
    more = {"assigned /e": "DB=set", "variables 7": variables}
    return unit("EnvironmentFile=/e", "EnvironmentFiles=/e\nMainPID=7", more=more)


@pytest.mark.parametrize(
    ("old", "new", "lost"),
    [
        (ALWAYS, unit(""), "Restart of a.service is no longer set: always -> no"),
        (ALWAYS, unit("Restart=allways", ""), "back at its default: always -> no"),
        (ALWAYS, unit("Restart=on-failure"), ""),
        (ALWAYS, unit("", "Restart=always"), ""),
        (replace(ALWAYS, written={}), unit(""), ""),
        (unit("Restart=no\nUser=root\nDescription=a"), unit("", "User="), ""),
        (unit("TimeoutStopSec=90", "TimeoutStopUSec=1min 30s"), unit("", "TimeoutStopUSec=1min 30s"), ""),
        (SECRET, unit("Environment=DB="), "variable DB of a.service is now empty"),
        (SECRET, OF_A_FILE, ""),
        (OF_A_FILE, SECRET, ""),
        (OF_A_FILE, unit(""), "EnvironmentFile"),
        (HOURLY, unit(""), "OnUnitActiveSec of a.service is no longer set (was 1h)"),
        (HOURLY, unit("OnCalendar=daily", ""), ""),
        (unit("After=a.target b.target"), unit("After=a.target"), "has lost entries"),
        (unit("After=a.target"), unit("After=a.target", "After=b.target"), "After of a.service is written, but no"),
        (unit("ExecStop=/bin/a"), unit("ExecStop=/bin/a", ""), "ExecStop of a.service is written, but no longer"),
        (running_with("DB=set"), running_with("PATH=set"), "EnvironmentFile of a.service is written, but no longer"),
        (unit("After=basic.target"), unit("", "After=basic.target"), ""),
        (unit("Wants=a.target"), unit("Requires=a.target"), ""),
        (unit("ExecStop=/bin/a \\\n swordfish"), unit(""), "ExecStop"),
        (unit("ExecStart=/bin/a"), unit("ExecStart=/bin/a\nExecStart=\nExecStart=/bin/b"), ""),
        (unit("KillMode=process", name="nomad"), unit("", name="nomad", findings={"kill-mode: a": True}), "KillMode"),
    ],
)
def test_units(old: HostFacts, new: HostFacts, lost: str) -> None:
    found = told(old, new)
    assert (found.count("!"), lost in found) == (bool(lost), True), found
    assert told(old, old) == ""


def test_the_losses_of_a_unit_share_an_id_and_name_their_hosts() -> None:
    sound, bare = unit("Restart=always\nKillMode=process"), unit("")
    old = record(sound, sound)
    losses = compare(old, record(sound, bare)).losses
    assert [loss.hosts for loss in losses] == [("web-1",)] * 2
    assert len({loss.result().id for loss in losses}) == 1
    baselines = (old, record(HostFacts()), record(bare))
    assert [Acceptance(baseline=one).covers(losses[0]) for one in baselines] == [False, False, True]


def with_open_files(limit: int) -> HostFacts:
    return replace(unit(f"LimitNOFILE={limit}"), sections={"limits a.service": {"limit of open files": limit}})


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (agent("", {"Version": "1.9.7"}), agent("", {"Version": "1.11.3"}), "Nomad 1.9.7 -> 1.11.3"),
        (
            agent("", {"Client.Servers": ["a", "b"]}),
            agent("", {"Client.Servers": ["a"]}),
            "!servers has lost entries: a, b -> a",
        ),
        (
            replace(agent("", {"Client.Meta.a": "b"}), written={}),
            replace(agent("", {}), written={}),
            "!meta.a is no longer set (was b)",
        ),
        (
            replace(agent("", {"Vault.Role": "b"}), written={}),
            replace(agent("", {"Vault.Role": ""}), written={}),
            "!vault.role is now empty (was b)",
        ),
        (
            agent("performance { raft_multiplier = 1 }", {"ConsulRaftElectionTimeout": "1s"}, name="consul"),
            agent("", {"ConsulRaftElectionTimeout": "5s"}, name="consul"),
            "!Consul's performance.raft_multiplier is no longer set: 1 -> 5",
        ),
        (
            agent('client { gc_interval = "120s" }', {"Client.GCInterval": 120 * 10**9}),
            agent('client { gc_interval = "180s" }', {"Client.GCInterval": 180 * 10**9}),
            "gc_interval 120s -> 180s",
        ),
        (ALWAYS, unit("Restart=on-failure"), "Restart of a.service always -> on-failure"),
        (unit(""), unit("TasksMax=99"), "TasksMax of a.service is now set to 99"),
        (
            with_open_files(65536),
            with_open_files(1024),
            "!LimitNOFILE of a.service 65536 -> 1024",
        ),
        (unit("ExecStop=/bin/a"), unit("ExecStop=/bin/b --key swordfish"), "ExecStop of a.service /bin/a -> /bin/b"),
    ],
)
def test_an_edit_is_told_once_in_the_teams_terms(old: HostFacts, new: HostFacts, expected: str) -> None:
    (found,) = compare(record(old), record(new)).differences
    assert f"{'!' * found.is_loss}{found}" == expected
