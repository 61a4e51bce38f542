"""run-consul and run-nomad where hosts do not show it.

tests/hosts/ec2/test_host_scripts.py has what their options do.
"""

import json
from pathlib import Path
from typing import Any

import consul_options
import nomad_options
import pytest
import run_consul
import run_nomad
from host_commons import HostFault
from host_discovery import retry_join
from nomad_agent import NomadApi
from support.fakes.fake_host import FakeRun

SERVER = "--server --num-servers 3"


@pytest.fixture(params=["consul", "nomad"])
def run(request: pytest.FixtureRequest, tmp_path: Path) -> FakeRun:
    return FakeRun(request.param, tmp_path)


@pytest.mark.parametrize(("file", "options"), [("mine.hcl", "--client"), ("default", "--client --skip-{}-config")])
def test_a_users_configuration_is_validated_and_refused_in_the_agents_words(
    run: FakeRun, file: str, options: str
) -> None:
    # `default` stands for the script's own file, which a user may write instead.
    own = "default.json" if run.agent == "consul" else "default.hcl"
    (run.config / (own if file == "default" else file)).write_text("")
    run.host.answers[str(run.program)] = (1, "invalid config key telemetry.disable_compat_1.9")
    with pytest.raises(HostFault, match=rf"(?s)^{run.agent}.service is not started: .*refuses .*disable_compat_1.9"):
        run.start(options.format(run.agent))
    validate = "validate" if run.agent == "consul" else "config validate"
    assert run.host.commands == [f"{run.program} {validate} {run.config} {run.folder}/data.validate.json"]
    assert not (run.folder / "data.validate.json").exists()


def test_a_host_without_root_the_user_or_the_program_is_a_fault(run: FakeRun) -> None:
    with pytest.raises(HostFault, match="there is no user nobody-here"):
        run.start("--client --user nobody-here")
    run.program.unlink()
    with pytest.raises(HostFault, match=rf"there is no program {run.program}: run install-{run.agent}"):
        run.start("--client")
    run.host.root = False
    assert run.script.main(["--client"], run.host) == 1


@pytest.mark.parametrize(
    ("options", "part"),
    [
        ("", {"bootstrap_expect": 3, "performance": {"raft_multiplier": 1}}),
        ("--raft-multiplier 5", {"performance": {"raft_multiplier": 5}}),
        ("--enable-acl", {"acl": {"enabled": True, "default_policy": "deny", "tokens": {}}}),
        ("--cluster-tag-key a --cluster-tag-value b", {"retry_interval": "2s"}),
    ],
)
def test_the_configuration_of_a_consul_server(options: str, part: dict[str, Any]) -> None:
    facts: Any = {"instance_id": "i-1", "address": "172.31.16.5", "region": "us-east-1", "bootstrap_expect": 3}
    made = json.loads(run_consul.render_config(consul_options.parse(["--server", *options.split()]), **facts))
    assert made.items() >= part.items()


def test_tags_are_quoted_as_go_discover_reads_them() -> None:
    line = retry_join("role of it", 'a "b" \\ =c', "us-east-1", "http://10.0.0.1")
    value = 'tag_value="a \\"b\\" \\\\ =c"'
    assert line == f'provider=aws region=us-east-1 tag_key="role of it" {value} endpoint=http://10.0.0.1'


def test_only_a_configuration_that_joins_makes_a_unit_that_waits_for_it(tmp_path: Path) -> None:
    (tmp_path / "a.json").write_text('{"server": true}')
    (tmp_path / "notes.txt").write_text("retry_join")
    assert not run_consul.joins_by_itself(tmp_path)
    (tmp_path / "b.json").write_text('{"retry_join": ["10.0.0.1"]}')
    assert run_consul.joins_by_itself(tmp_path)


def nomad_config(options: str, zone: str = "us-east-1b") -> str:
    facts: Any = {"instance_id": "i-1", "address": "172.31.16.5", "region": "us-east-1", "zone": zone}
    return run_nomad.render_config(nomad_options.parse(options.split()), **facts)


def test_nomad_servers_join_those_with_their_tag() -> None:
    config = nomad_config(f"{SERVER} --cluster-tag-key nomad --cluster-tag-value mine")
    join = 'retry_join = ["provider=aws region=us-east-1 tag_key=nomad tag_value=mine"]'
    assert f"  server_join {{\n    {join}\n" in config
    assert "server_join" not in nomad_config(SERVER)


def test_a_client_drains_on_request_and_never_on_sigterm() -> None:
    config = nomad_config("--client --drain-at-scale-in 15")
    assert '  drain_on_shutdown {\n    deadline = "15s"\n' in config
    assert [line for line in config.splitlines() if "leave_on" in line] == ["leave_on_interrupt = true"]
    assert not {"drain_on_shutdown", "leave_on_interrupt"} & set(nomad_config("--client").split())


def test_a_nomad_agent_can_be_both_and_no_value_is_an_expression() -> None:
    both = nomad_config(f"{SERVER} --client")
    assert "server {\n  enabled = true\n" in both
    assert "client {\n  enabled = true\n" in both
    with pytest.raises(HostFault, match="would be an expression"):
        nomad_config("--client", zone="${attr.zone}")


@pytest.mark.parametrize(
    ("options", "lines", "absent"),
    [
        (SERVER, ("User=nomad", "wait_for_consul.py leader 240", "TimeoutStartSec=270s"), "TasksMax"),
        ("--client", ("User=root", "wait_for_consul.py nomad 240", "TasksMax=infinity"), "settings"),
        ("--client", (), "Stop"),
        (
            "--client --drain-at-scale-in 15",
            ("drain_at_scale_in.py", "TimeoutStopSec=105s", "docker.service"),
            "KillSig",
        ),
        (f"{SERVER} --use-sudo", ("User=root",), "TasksMax"),
        ("--client --consul-wait-seconds 0", ("TimeoutStartSec=30s",), "ExecStartPre"),
        ("--server --skip-nomad-config", ("wait_for_consul.py leader 240",), "TasksMax"),
    ],
)
def test_what_options_put_into_nomads_unit(
    options: str, lines: tuple[str, ...], absent: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(NomadApi, "ready", lambda _: None)
    nomad = FakeRun("nomad", tmp_path)
    settings = nomad.config / "wait_for_consul.settings"
    settings.write_text("those of an earlier run")
    unit = nomad.start(options)
    for line in lines:
        assert f"{line}\n" in unit
    assert absent not in unit
    assert not settings.exists()
