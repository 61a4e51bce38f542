"""The command line without hosts: what is refused and suggested, deployments, AMIs, checks, jobs and completion."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import click
import pytest
from click.shell_completion import ShellComplete
from support.command_line import call, json_answer
from support.fakes.account_run import EXAMPLE, AccountTarget, left_up

from nomad_testkit.checks import CHECKS
from nomad_testkit.cli import ami as ami_verb
from nomad_testkit.cli import job, main, options
from nomad_testkit.cli.bench.deploy import dump, load
from nomad_testkit.cli.group import progress, say
from nomad_testkit.errors import DeployError, TestkitError, UsageError
from nomad_testkit.examples.roles import AgentCounts
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import IMAGE
from nomad_testkit.targets.embedded.imported import home_of


def completed(*words: str) -> list[str]:
    """Complete the last word."""
    shell = ShellComplete(main, {}, "nomad-testkit", "_NOMAD_TESTKIT_COMPLETE")
    return [one.value for one in shell.get_completions(list(words[:-1]), words[-1])]


# -- the group


def walk(command: click.Command, *path: str) -> Iterator[tuple[tuple[str, ...], click.Command]]:
    yield path, command
    for name, one in getattr(command, "commands", {}).items():
        yield from walk(one, *path, name)


def test_every_command_has_help_and_the_options_that_commands_share() -> None:
    found = dict(walk(main))
    for path in found:
        result = call(*path, "--help")
        assert (result.exit_code, "Usage: " in result.stdout) == (0, True), path
        assert re.findall(r"^  \S+ .*\.\.\.$", result.stdout.partition("\nCommands:")[2], re.MULTILINE) == [], (
            "cut short"
        )
    options = {
        " ".join(path): {word for one in command.params for word in one.opts}
        for path, command in found.items()
        if not isinstance(command, click.Group)
    }
    # These become another program, or print what another program reads.
    others = {"ssh", "exec", "cp", "port-forward", "shell", "completion", "iam-policy", "cloud run"}
    assert {name for name, words in options.items() if "--json" not in words} == others
    assert all("--name" in options[name] for name in ("check", "logs", "ssh", "job run", "reach", "describe"))


@pytest.mark.parametrize("command", ["status", "down", "env", "ui", "events", "shell"])
def test_a_run_is_named_with_and_without_the_option(command: str) -> None:
    left_up("dev")
    for words in (["dve"], ["--name", "dve"]):
        assert "there is no run 'dve'" in call(command, *words).stderr
    result = call(command, "dev", "--name", "other")
    assert (result.exit_code, "found two: dev and --name other" in result.stderr) == (2, True)


def test_a_deployment_goes_on_when_nobody_reads_the_output(monkeypatch: pytest.MonkeyPatch) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    with suppress(BrokenPipeError), os.fdopen(writer, "w") as closed:  # its end flushes once more
        monkeypatch.setattr("sys.stdout", closed)
        monkeypatch.setattr("sys.stderr", closed)
        with progress() as shown:
            shown("hosts up")
        say("destroyed")
        with pytest.raises(SystemExit) as ended:
            main(["examples"])
    assert ended.value.code == 141


def test_the_command_line_starts_without_the_libraries_of_aws() -> None:
    # They take as long to import as everything else.
    code = "import sys, nomad_testkit.cli; print({'boto3', 'botocore', 'requests', 'rich'} & set(sys.modules))"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "set()\n"


def test_options_say_what_is_wrong_with_a_setting(monkeypatch: pytest.MonkeyPatch) -> None:
    assert "--aws-source-cidr" in " ".join(call("up", "--help").stdout.split("--aws-allow-anywhere")[1].split())
    monkeypatch.setenv("NOMAD_TESTKIT_VAR", "num_client=1")
    result = call("bench", "deploy")
    assert result.exit_code == 2
    assert "environment variable NOMAD_TESTKIT_VAR: " in result.stderr
    assert "variable num_client: found a variable that this example does not declare" in result.stderr


def test_policies_are_printed_as_the_nightly_has_them() -> None:
    folder = examples_dir() / "nightly"
    for suffix in ("", "-packer", "-terraform", "-promote"):
        printed = call("iam-policy", *([f"-{suffix}"] if suffix else [])).stdout
        assert printed == (folder / f"iam-policy{suffix}.json").read_text()


def test_exit_codes_are_told_and_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    text = call("--help").stdout
    for line in ("0    success", "1    a deployment", "2    usage error", "130  interrupted"):
        assert f"  {line}" in text

    errors: list[tuple[BaseException, int]] = [(UsageError("x"), 2), (DeployError("x"), 1), (KeyboardInterrupt(), 130)]
    for raised, code in errors:
        raised.add_note("and a note")
        monkeypatch.setattr(Run, "every", Mock(side_effect=raised))
        result = call("status", interrupted=code == 130)
        assert result.exit_code == code
        assert "and a note" in result.stderr
        assert "Traceback" not in result.output


def test_ctrl_c_during_a_command_also_ends_the_tests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Run, "every", Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt, match="nomad-testkit status was interrupted"):
        call("status")


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("dwon", "there is no command 'dwon' in main; did you mean down"),
        ("ami biuld", "there is no command 'biuld' in main ami; did you mean build"),
        ("xyz", "expected one of accept, ami, audit"),
        ("check node-ready", "there is no check 'node-ready'; did you mean nodes-ready"),
        ("check --within nan", "found 'nan', expected a duration, such as 300"),
        ("check --within \u0663", "expected a duration"),  # as int() and \d would take it
        ("bench deploy --runs 0", "0 is not in the range x>=1"),
        ("bench deploy --scale 9,x", "'x' is not a valid integer"),
        ("bench deploy --scale 2", "found 2, expected at least the 3 servers"),
        ("bench deploy --compare /none", "found /none, expected a file that --save wrote"),
        ("up", "Missing argument 'INFRASTRUCTURE'"),
        ("up nomad-consul-colocated-clustre", "did you mean nomad-consul-colocated-cluster"),
        (f"up {EXAMPLE} --servers none", "--servers': found 'none', expected a whole number, 1 or more"),
        (f"up {EXAMPLE} --var num_client=1", "option --var: "),
        (f"up {EXAMPLE} --name nt-mine", "found 'nt-mine', expected a letter"),
        (f"up {EXAMPLE} --name dev", "found 'dev', the name of nt-"),
        (f"up {EXAMPLE} --clients 1 --var num_clients=2", "1 by option --clients, and 2 by option --var"),
        ("ssh server-0", "expected one of clients-0, servers-0, servers-1"),
        ("ssh servers-7", "there is no host 'servers-7' in dev (nt-"),
        ("cp a b", "expected"),
        ("cp servers-0:/etc/hosts", "expected"),
        ("logs --since 0m", "found '0m', expected a duration above 0"),
        ("logs servers-0 console --since 10m", "--since: found the log console"),
        ("logs servers-0 --json -f", "--json: found --follow"),
        *(
            (f"port-forward servers-0 {port}", f"found '{port}', expected PORT, LOCAL:PORT or LOCAL:ADDRESS:PORT")
            for port in ("http", "0", "70000", "1:2:3:4", ":80")
        ),
        *(
            (f"reach clients-0 {port}", f"found '{port}', expected HOST:PORT")
            for port in ("servers-0", "servers-0:http", "servers-0:0", "servers-0:80/sctp")
        ),
    ],
)
def test_wrong_usage_is_refused_before_anything_is_done(line: str, said: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "execvp", Mock(side_effect=AssertionError("it became another program")))
    left_up("dev")
    result = call(*line.split())
    assert (result.exit_code, len(Run.every())) == (2, 1), result.output
    assert said in " ".join(result.stderr.split())


def test_settings_come_from_options_and_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_TIMEOUT", "90")
    monkeypatch.setenv("NOMAD_TESTKIT_ATTACH", "dev")  # they say something to pytest only
    monkeypatch.setenv("NOMAD_TESTKIT_KEEP", "true")
    settings = options.settings_of({"servers": "1", "var": ("a=1", "b=2"), "ami": None}, example="mine")
    assert (settings.servers, settings.var, settings.example) == (1, {"a": "1", "b": "2"}, "mine")
    assert (settings.timeout, settings.attach, settings.keep) == (90.0, None, False)
    assert settings.source("servers") == "option --servers"


# -- images


def test_amis_are_listed_and_deleted_by_their_id(account: AccountTarget, monkeypatch: pytest.MonkeyPatch) -> None:
    run = left_up(hosts=[])
    ami = account.client("ec2").register_image(Name="nomad-consul-1")["ImageId"]
    run.journal.record(IMAGE, "nomad-consul-1")
    run.journal.created(IMAGE, "nomad-consul-1", ami)
    (found,) = json_answer("ami", "list")["amis"]
    facts = {"name": "nomad-consul-1", "target": "embedded", "state": "available"}
    assert found == {"ami": ami, "run_id": run.run_id, **facts}
    assert (home_of(ami), home_of("ami-00000000")) == ({**run.description()["target"], "ami": ami}, None)
    assert json_answer("status")["runs"][0]["state"] == "image"
    monkeypatch.setattr(ami_verb, "destroy_run", lambda one: f"{one.run_id} is destroyed")
    assert call("ami", "delete", ami).stdout == f"{run.run_id} is destroyed\n"
    result = call("ami", "delete", ami[:-1])
    assert result.exit_code == 2
    assert f"did you mean {ami}" in result.stderr


# -- checks and jobs


def test_every_check_can_be_made() -> None:
    checks = {name: make(AgentCounts(3, 3, 6)) for name, make in CHECKS.items()}
    assert len({repr(check) for check in checks.values()}) == len(CHECKS)
    assert call("check", "--list").stdout.split() == [*CHECKS, "entry-answers"]


# -- completion


def test_a_shell_completes_commands_runs_hosts_checks_jobs_and_examples(monkeypatch: pytest.MonkeyPatch) -> None:
    run = left_up("dev")
    other = left_up()
    client = run.description()["hosts"][0]["instance_id"]
    assert completed("st") == ["status"]
    assert completed("ami", "") == ["bisect", "build", "delete", "diff", "import", "list"]
    assert sorted(completed("status", "")) == sorted(["dev", other.run_id])
    assert completed("ssh", "--name", "d") == ["dev"]
    assert completed("ssh", "--name", "dev", "") == ["clients-0", "servers-0", "servers-1"]
    assert completed("ssh", "--name", "dev", client[:-1]) == [client]
    assert completed("ssh", "") == []  # of which run?
    assert completed("check", "nodes") == ["nodes-ready"]
    assert completed("up", "nomad-consul-c") == ["nomad-consul-colocated-cluster"]
    assert completed("logs", "servers-0", "us") == ["user-data"]
    monkeypatch.setattr(job, "list_jobs", lambda nomad: [{"ID": "web"}, {"ID": "batch"}, {"ID": "web"}])
    assert completed("job", "stop", "--name", "dev", "w") == ["web"]


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_prints_what_a_shell_evaluates(shell: str) -> None:
    result = call("completion", shell)
    assert result.exit_code == 0
    assert "_NOMAD_TESTKIT_COMPLETE" in result.stdout
    if shell == "bash":
        script = f"{result.stdout}\ncomplete -p nomad-testkit"
        said = subprocess.run(["bash", "-euc", script], capture_output=True, text=True, check=True).stdout
        assert said.endswith(" nomad-testkit\n")


def test_saved_figures_of_another_release_can_be_compared_with(tmp_path: Path) -> None:
    saved = tmp_path / "figures.json"
    saved.write_text(json.dumps([{"hosts": 9, "phases": {"hosts up": [4.0]}, "later": 1}]))  # 0.2 had no format number
    (measured,) = load(saved)
    assert (measured.hosts, measured.phases) == (9, {"hosts up": [4.0]})
    saved.write_text(dump([measured]))
    assert load(saved) == [measured]
    saved.write_text(json.dumps([{"format": 2, "release": "0.9.0"}]))
    with pytest.raises(TestkitError, match=r"figures\.json has format 2, .* install nomad_testkit 0\.9\.0 or later"):
        load(saved)
