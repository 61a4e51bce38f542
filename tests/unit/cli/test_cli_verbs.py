"""The command line without hosts: what is scaffolded, listed, forwarded, copied, reached, and in which order."""

import os
import re
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.cases.verdicts import Scripted
from support.command_line import call, json_answer
from support.fakes.account_run import AccountTarget, left_up

from nomad_testkit.agents.clients.session import AgentSession
from nomad_testkit.checks import CHECKS
from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.diagnosis import Judged, all_checks, in_order
from nomad_testkit.checks.scheduling import JobState
from nomad_testkit.cli import events, job, logs, shell, ui
from nomad_testkit.cli import reach as reach_verb
from nomad_testkit.cli.check import summary
from nomad_testkit.cli.lookup import opened_cluster
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.roles import AgentCounts
from nomad_testkit.jobs.deployments import Deployment
from nomad_testkit.wait import Broken, Ok, Pending

EVERYWHERE = {"CidrIp": "0.0.0.0/0"}


@pytest.fixture
def became(monkeypatch: pytest.MonkeyPatch) -> list[list[str]]:
    """The programs that this process became."""
    found: list[list[str]] = []
    monkeypatch.setattr(os, "execvp", lambda file, arguments: found.append(list(arguments)))
    return found


# -- init and examples


@pytest.mark.parametrize(
    "example", ["nomad-consul-colocated-cluster", "nomad-consul-separate-cluster", "consul-cluster"]
)
@pytest.mark.parametrize(("ci", "place"), [("github", ".github/workflows/nomad.yml"), ("gitlab", ".gitlab-ci.yml")])
def test_init_writes_a_folder_whose_parts_fit(example: str, ci: str, place: str, tmp_path: Path) -> None:
    folder = tmp_path / "a" / "new one"
    result = call("init", str(folder), "--example", example, "--ci", ci)
    assert result.exit_code == 0, result.output
    assert (folder / place).is_file()
    conftest, test = (folder / name for name in ("conftest.py", "test_cluster.py"))
    names: dict[str, Any] = {"__file__": str(conftest)}
    exec(compile(conftest.read_text(), str(conftest), "exec"), names)
    made: Example = names["nomad_example"].__wrapped__()
    assert made.folder == folder / "my-cluster"
    compile(test.read_text(), str(test), "exec")
    assert "pytest --nomad-report" in " ".join((folder / place).read_text().split())
    if example == "consul-cluster":
        assert made.sizes.consul_servers == 1
        used = re.search(r"checks import (.*)", test.read_text())
        only_consul: Any = SimpleNamespace(agents=("consul",))
        fit = {type(CHECKS[name](made.sizes)).__name__ for name in all_checks(only_consul)}
        assert used is not None
        assert set(used[1].split(", ")) <= fit
        assert "submitted" not in test.read_text()
    else:
        assert (made.sizes.nomad_servers, made.sizes.nomad_clients) == (1, 2)


def test_init_overwrites_nothing_and_leaves_nothing_half_made(tmp_path: Path) -> None:
    folder = tmp_path / "mine"
    folder.mkdir()
    (folder / "conftest.py").write_text("mine\n")
    result = call("init", str(folder))
    assert result.exit_code == 2
    assert f"found {folder}/conftest.py, expected a folder without" in result.stderr
    assert [path.name for path in folder.iterdir()] == ["conftest.py"]
    (folder / "conftest.py").unlink()
    (folder / ".github").write_text("a file where a folder is to be\n")
    assert call("init", str(folder)).exit_code == 1
    assert [path.name for path in folder.iterdir()] == [".github"]
    result = call("init", str(folder), "--example", "nomad-consul-seperate-cluster")
    assert "did you mean nomad-consul-separate-cluster?" in result.stderr


# -- config


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("tox.ini", "[pytest]\nnomad_servers = 2\nnomad_var =\n  a=1\n  secret_key=x\n"),
        ("setup.cfg", "[tool:pytest]\nnomad_servers = 2\nnomad_var =\n  a=1\n  secret_key=x\n"),
        ("pyproject.toml", '[tool.pytest.ini_options]\nnomad_servers = "2"\nnomad_var = ["a=1", "secret_key=x"]\n'),
    ],
)
def test_config_shows_values_and_where_they_are_from(
    file: str, text: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / file).write_text(text)
    below = tmp_path / "below"
    below.mkdir()
    monkeypatch.chdir(below)
    monkeypatch.setenv("NOMAD_TESTKIT_TIMEOUT", "90")
    told = json_answer("config", "show")
    assert told["ini_file"] == str(tmp_path / file)
    found = {one["name"]: (one["value"], one["source"]) for one in told["settings"]}
    assert found == {
        "servers": ("2", f"nomad_servers in {file}"),
        "timeout": ("90", "environment variable NOMAD_TESTKIT_TIMEOUT"),
        "var a": ("1", f"nomad_var in {file}"),
        "var secret_key": ("(hidden)", f"nomad_var in {file}"),
    }
    everything = {one["name"] for one in json_answer("config", "show", "--all")["settings"]}
    assert {"target", "keep"} <= everything


def test_config_reports_what_a_run_refuses(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "pytest.ini").write_text(
        "[pytest]\nNOMAD_SERVERS = 2\nnomad-clients = 1\nnomad_timout = 9\nother = 1\n"
    )
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NOMAD_TESTKIT_AMMI", "ami-1")
    result = call("config", "show")
    assert result.exit_code == 2
    assert re.findall(r"unknown \w+ ([\w-]+).*did you mean (\S+)", result.stderr) == [
        ("NOMAD_SERVERS", "nomad_servers?"),
        ("nomad-clients", "nomad_clients?"),
        ("nomad_timout", "nomad_timeout?"),
        ("NOMAD_TESTKIT_AMMI", "NOMAD_TESTKIT_AMI?"),
    ]


# -- what becomes ssh and scp


@pytest.mark.parametrize(
    ("given", "forwards"),
    [
        ("4646", "127.0.0.1:4646:localhost:4646"),
        ("8080:8500", "127.0.0.1:8080:localhost:8500"),
        ("5432:172.31.0.9:5433", "127.0.0.1:5432:172.31.0.9:5433"),
    ],
)
def test_ports_are_forwarded_from_this_machine_alone(given: str, forwards: str, became: list[list[str]]) -> None:
    left_up("dev")
    assert call("port-forward", "servers-0", given).exit_code == 0
    assert became[0][became[0].index("-L") + 1] == forwards


def test_a_shell_runs_code_with_the_cluster_in_it(capfd: pytest.CaptureFixture[str]) -> None:
    run = left_up("dev")
    result = call("shell", "dev", "-c", "print(nomad_cluster.run_id, len(nomad_cluster.hosts), NodesReady(2))")
    assert (result.exit_code, result.stdout) == (0, f"{run.run_id} 3 NodesReady(2)\n")
    for code in ("1 / 0", "this is none", "raise SystemExit(1)"):
        assert call("shell", "--name", "dev", "-c", code).exit_code == 1


def test_a_shell_on_a_terminal_is_python_with_the_cluster(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    run = left_up("dev")
    typed = iter(["print(nomad_cluster.run_id, NodesReady(2))"])
    monkeypatch.setattr("builtins.input", lambda prompt: next(typed, None) or _end())
    with opened_cluster(run) as cluster:
        shell._interact(cluster, shell.variables(cluster))
    assert f"{run.run_id} NodesReady(2)\n" in capsys.readouterr().out


def _end() -> str:
    raise EOFError


# -- reach


def test_reach_names_the_rule_that_keeps_a_host_from_an_outside_address(
    account: AccountTarget, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = left_up("dev")
    ec2 = account.client("ec2")
    group = ec2.create_security_group(GroupName="shut", Description="lets nothing out")["GroupId"]
    ec2.revoke_security_group_egress(GroupId=group, IpPermissions=[{"IpProtocol": "-1", "IpRanges": [EVERYWHERE]}])
    ec2.modify_instance_attribute(InstanceId=run.description()["hosts"][0]["instance_id"], Groups=[group])
    monkeypatch.setattr(reach_verb, "_route", lambda *_: reach_verb.Finding("the route", True, "via eth0"))
    monkeypatch.setattr(reach_verb, "_connection", lambda *_: reach_verb.Finding("a connection", False, "no answer"))
    told = json_answer("reach", "clients-0", "203.0.113.9:80", exits=1)
    assert told["verdict"].endswith(f": {group} (shut): no rule lets tcp 80 out to 203.0.113.9")
    assert [one["what"] for one in told["findings"]] == ["the outbound rules of clients-0", "the route", "a connection"]


# -- jobs


def test_a_running_deployment_names_the_allocations_that_it_waits_for() -> None:
    def parsed(number: int, **status: Any) -> ParsedAllocation:
        facts = {"ID": f"a-{number}", "Name": f"web.web[{number}]", "TaskGroup": "web", "NodeName": f"i-{number}"}
        return ParsedAllocation.parse({**facts, "DesiredStatus": "run", "ClientStatus": "running", **status})

    def waits(status: str, *allocations: ParsedAllocation) -> Pending | None:
        state = JobState("running", allocations, deployments=(Deployment("d-12", status, ""),))
        return job._still_deploying(state, lambda _: {"a-2": "check 'x' is critical"})

    slow, healthy = parsed(0, DeploymentStatus={"Healthy": None}), parsed(1, DeploymentStatus={"Healthy": True})
    head = "deployment d-12 of version 0 waits for"
    assert waits("running", slow, healthy) == Pending(f"{head} web.web[0] on i-0 to be healthy")
    checked = Pending(f"{head} web.web[2] on i-2 to be healthy (check 'x' is critical)")
    assert waits("running", parsed(2), healthy) == checked
    assert waits("running", healthy) == Pending(f"{head} Nomad, though all allocations are healthy")
    assert waits("successful", slow) is None


# -- events, logs, status and check


def test_lines_of_several_hosts_come_in_the_order_of_their_time() -> None:
    first = ["2026-01-01T00:00:01.5+0000 a", "  of a", "2026-01-01T00:00:04.0+0000 b"]
    second = ["2026-01-01T00:00:02.0+0000 c"]
    lines = logs._interleaved(["x ", "y "], [iter(first), iter(second)], 100)
    assert [line.rpartition(" ")[2] for line in lines] == ["a", "a", "c", "b"]
    assert [line[0] for line in lines] == ["x", "x", "y", "x"]
    assert logs._interleaved(["x ", "y "], [iter(first), iter(second)], 1) == [f"x {first[2]}"]


@pytest.mark.parametrize(
    "stamp", ["00:00:01Z", "00:00:01.00000001Z", "00:00:01.000000001Z", "01:00:01.000000001+01:00"]
)
def test_the_time_of_a_nodes_event_may_have_any_number_of_digits(stamp: str) -> None:
    nomad = Mock(**{"nodes.return_value": [{"ID": "1", "Name": "n"}]})
    nomad.node.return_value = {"Events": [{"Timestamp": f"1970-01-01T{stamp}", "Subsystem": "", "Message": ""}]}
    assert [event.at for event in events._of_nodes(nomad, {})] == [1.0]


def test_events_are_followed_and_told_once(monkeypatch: pytest.MonkeyPatch) -> None:
    left_up("dev")
    happened = [events.LoggedEvent(one, "ec2", "clients-0", f"event {one:.0f}") for one in (1.0, 2.0)]
    monkeypatch.setattr(events, "_logged_events", Mock(side_effect=[happened[:1], happened, happened]))
    monkeypatch.setattr(time, "sleep", Mock(side_effect=[None, None, KeyboardInterrupt]))
    result = call("events", "--follow", interrupted=True)
    assert [line.rpartition(": ")[2] for line in result.stdout.splitlines()] == ["event 1", "event 2"]


@pytest.mark.parametrize("command", ["status", "check"])
def test_watch_repeats_until_ctrl_c(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    left_up("dev")
    monkeypatch.setattr(time, "sleep", Mock(side_effect=[None, KeyboardInterrupt]))
    result = call(command, "--watch", interrupted=True)
    assert (
        result.exit_code,
        result.stdout.count("Nomad has no leader" if command == "status" else "checks failed"),
    ) == (130, 2)


@pytest.mark.parametrize("page", ["<p>Nomad UI is not available in this binary.</p>", "<title>Nomad</title>"])
def test_ui_says_that_a_build_of_the_module_has_no_pages(page: str, monkeypatch: pytest.MonkeyPatch) -> None:
    left_up("dev")
    monkeypatch.setattr(AgentSession, "fetch", lambda *_, **__: SimpleNamespace(text=page))
    monkeypatch.setattr(Cluster, "_leading", lambda cluster, agent: cluster.servers[0])
    monkeypatch.setattr(ui, "leading_servers", lambda cluster: {"nomad": "http://127.31.0.4:4646"})
    lacks = "not available" in page
    assert json_answer("ui", "dev")["without_pages"] == (["nomad"] if lacks else [])
    assert ("was built from its Go module" in call("ui", "--name", "dev").stdout) == lacks


def judged(name: str, verdict: Ok[str] | Pending | Broken) -> Judged:
    return Judged(name, CHECKS[name](AgentCounts(1, 1, 1)), verdict)


def test_checks_that_fail_come_first_and_their_cause_before_what_follows() -> None:
    rows = in_order(
        [
            judged("leader", Ok("i-1 leads")),
            judged("nomad-client-registered", Pending("missing on clients-0")),
            judged("units-active", Pending("clients-0: nomad is failed; its journal ends:\n    it exited")),
            judged("nodes-ready", Pending("0 are ready")),
        ]
    )
    assert [one.name for one in rows] == ["units-active", "nodes-ready", "nomad-client-registered", "leader"]
    assert "3 of 4 checks failed; units-active: clients-0: nomad is failed\x1b" in summary(rows)
    assert "all 1 checks hold" in summary(rows[3:])


def test_check_waits_for_what_may_still_come_and_names_it(monkeypatch: pytest.MonkeyPatch) -> None:
    late = Scripted("leader", [Pending("critical"), Ok("seen")])
    monkeypatch.setitem(CHECKS, "leader", lambda sizes: late)
    left_up("dev")
    result = call("check", "leader")
    assert (result.exit_code, result.stderr) == (0, "waiting up to 60 s for leader\n")
    late.verdicts[:] = [Pending("critical")]
    result = call("check", "leader", "--within", "0")
    assert (result.exit_code, result.stderr, len(late.asked)) == (1, "", 3)
