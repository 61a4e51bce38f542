"""The command line without hosts: runs and their hosts, how they are named, found, refused and reached."""

from pathlib import Path

import pytest
from support.command_line import call, json_answer
from support.fakes.account_run import HERE, AccountTarget, launch, left_up
from support.fakes.faulty_api import REFUSED, faults, refusal

from nomad_testkit.cli import logs
from nomad_testkit.ec2.access_key import AccessKey


def test_a_name_can_be_left_out_where_one_run_is_up() -> None:
    result = call("env")
    assert result.exit_code == 1
    assert result.stderr.startswith("Error: no cluster is up; `nomad-testkit up INFRASTRUCTURE` deploys one")
    first = left_up("dev")
    assert f"there is no host 'servers-9' in {first}" in call("logs", "servers-9").stderr
    second = left_up("test")
    result = call("env")
    assert result.exit_code == 2
    head, _, names = result.stderr.partition("Error: found 2 runs, expected the name of one of them: ")
    assert (head, sorted(names.strip().split(", "))) == ("", sorted([str(first), str(second)]))
    assert json_answer("status", first.run_id, exits=1)["runs"][0]["name"] == "dev"


def test_status_tells_scripts_of_runs_and_hosts() -> None:
    """What stands in these on a real cluster is tested there."""
    left_up("dev")
    (found,) = json_answer("status", exits=1)["runs"]
    facts = "run_id name state meaning target endpoint_url expires faults left_jobs down example leaders hosts"
    assert found.keys() == {*facts.split(), "only_recorded", "substitutions"}
    of_hosts = "name instance_id group state private_ip address availability_zone roles leads does ended"
    assert {frozenset(host) for host in found["hosts"]} == {frozenset(of_hosts.split())}
    assert (found["leaders"]["nomad"], found["down"]) == (None, ["Consul has no leader", "Nomad has no leader"])
    assert "Nomad has no leader" in call("status", "dev").stdout


def test_a_host_keeps_its_name_when_it_has_ended_and_its_successor_gets_the_next(account: AccountTarget) -> None:
    run = left_up()
    before = run.description()["hosts"]
    account.client("ec2").terminate_instances(InstanceIds=[before[1]["instance_id"]])
    successor = launch(run, "servers")
    (found,) = json_answer("status", exits=1)["runs"]
    names = {host["name"]: host for host in found["hosts"]}
    assert names["servers-0"]["instance_id"] == before[1]["instance_id"]
    assert names["servers-0"]["ended"].startswith("is terminated: User initiated (20")
    assert names["servers-1"]["instance_id"] == before[2]["instance_id"]
    assert (names["servers-2"]["instance_id"], names["servers-2"]["ended"]) == (successor, None)

    result = call("ssh", "servers-0", "true")
    assert result.exit_code == 1
    assert f"servers-0 ({before[1]['instance_id']}) of {run.run_id} is terminated: User initiated" in result.stderr


def test_an_api_that_refuses_is_told_in_its_words(account: AccountTarget) -> None:
    run = left_up("dev")
    with faults(account.client, lambda operation, _: refusal(*REFUSED, operation)):
        result = call("status")
        assert (result.exit_code, "dev (nt-" in result.stdout) == (1, True), result.output
        assert "the EC2 API refuses a call: " in result.stdout
        assert "not you" in result.stdout
        result = call("ssh", "servers-0", "true")
    assert result.exit_code == 1
    assert f"{run}: the EC2 API refuses a call" in result.stderr
    assert "Traceback" not in result.output


def test_what_is_new_on_a_console_of_which_only_the_end_is_kept() -> None:
    assert logs._added("a\nb\n", "a\nb\nc\n") == "c\n"
    assert logs._added("a\nb\n", "b\nc\n") == "c\n"
    assert logs._added("a\n", "z\n") == "z\n"
    assert logs._added("a\n", "a\n") == ""


def test_env_tells_scripts_what_to_set_and_unset(
    account: AccountTarget, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    cloud = tmp_path / "the cloud"
    cloud.mkdir()
    AccessKey("AKIAIOSFODNN7EXAMPLE", "hidden").write(cloud / "secret-access-key")
    account.here = {**HERE, "state_dir": str(cloud), "access_key_id": "AKIAIOSFODNN7EXAMPLE"}
    run = left_up("dev", target=account.here)
    server = run.description()["hosts"][1]["address"]
    monkeypatch.setattr(
        "nomad_testkit.cli.env.leading_servers",
        lambda cluster: {"nomad": f"http://{server}:4646", "consul": "http://x"},
    )
    monkeypatch.setenv("NOMAD_TOKEN", "another cluster's")
    monkeypatch.setenv("AWS_PROFILE", "mine")
    assert call("env").stdout.splitlines()[0] == "unset NOMAD_TOKEN AWS_PROFILE"
    assert json_answer("env") == {
        "run_id": run.run_id,
        "variables": {
            "NOMAD_ADDR": f"http://{server}:4646",
            "CONSUL_HTTP_ADDR": "http://x",
            "AWS_ENDPOINT_URL": "http://127.31.255.1",
            "AWS_REGION": "us-east-1",
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": "AKIAIOSFODNN7EXAMPLE",
            "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "false",
        },
        "files": {"AWS_SECRET_ACCESS_KEY": f"{cloud}/secret-access-key"},
        "unset": ["NOMAD_TOKEN", "AWS_PROFILE"],
        "programs": [],
    }
