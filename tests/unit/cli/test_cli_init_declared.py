"""What `init` reports about a declared cluster: the jobs that a night skips, and the lines that others need."""

import json
from pathlib import Path

import pytest
from support.command_line import call, json_answer
from support.commits import save

from nomad_testkit import Example
from nomad_testkit.onboarding import job_cluster
from nomad_testkit.onboarding.obstacles import declared_cluster, night

pytestmark = pytest.mark.ci

FILE = Path("my-cluster/example.toml")
OF_THE_TEAM = """# Checked in May.
description = "Ours"

[clients.edge]  # in the rack by the door
node_class = "edge"
drivers = [
    "raw_exec",  # for backups
]
meta = { note = "a # b" }
memory = 2048

# A spare.
[clients.spare]
node_pool = "spare"
drivers = ["exec"]
"""


def job(name, driver="raw_exec", node_class="", group=None, task=None, **fields):
    constraints = [{"LTarget": "${node.class}", "RTarget": node_class}] if node_class else []
    groups = [{"Name": "g", "Tasks": [{"Name": "t", "Driver": driver, **(task or {})}], **(group or {})}]
    spec = {"ID": name, "Constraints": constraints, "TaskGroups": groups, **fields}
    return {f"jobs/{name}.nomad.json": json.dumps(spec)}


def volume(name):
    return {"Volumes": {"v": {"Type": "host", "Source": name}}}


@pytest.fixture(autouse=True)
def repository(tmp_path, monkeypatch):
    for module in (job_cluster, declared_cluster):
        monkeypatch.setattr(module, "find_nomad", lambda *_: Path("/bin/false"))
    monkeypatch.setattr(night, "missing_programs", lambda *_: [])
    (folder := tmp_path / "repository").mkdir()
    monkeypatch.chdir(folder)


def init(files):
    save(files)
    return json_answer("init")


def remedy_for(files, declared=OF_THE_TEAM):
    init(job("web", node_class="edge"))
    FILE.write_text(declared)
    (obstacle,) = init(files)["obstacles"]
    assert FILE.read_text() == declared
    (remedy,) = obstacle["remedies"]
    return remedy["action"], "\n".join([*remedy["lines"], ""])


def test_new_clients_are_one_block_to_append():
    files = job("db", "docker", "storage", volume("db")) | job("backup", "exec", "storage", volume("backup"))
    action, block = remedy_for(files)
    assert "append to" in action
    FILE.write_text(OF_THE_TEAM + block)
    assert init({})["validated"] == ["3 of 3 job files fit the clients of ./my-cluster/example.toml"]


def test_a_changed_client_is_a_whole_file_that_keeps_the_teams_lines():
    task = {"Config": {"cap_add": ["net_admin"]}, "Resources": {"MemoryMaxMB": 512}}
    action, text = remedy_for(
        job("vpn", "docker", "edge", task=task) | job("db", node_class="storage", Namespace="ops")
    )
    assert "replace all of" in action
    lost = [line for line in OF_THE_TEAM.splitlines() if line not in text.splitlines()]
    assert lost == ["drivers = [", '    "raw_exec",  # for backups', "]"]
    assert '# for backups\ndrivers = ["raw_exec", "docker"]' in text
    FILE.write_text(text)
    assert init({})["obstacles"] == []


def test_inline_tables_are_replaced_with_all_their_values():
    inline = 'description = "Ours"\nclients = { edge = { node_class = "edge", drivers = ["raw_exec"], cpu = 900 } }\n'
    FILE.write_text(remedy_for(job("db", node_class="storage"), inline)[1])
    declared = Example.load(FILE.parent).declared
    assert declared
    assert (declared.description, declared.clients["edge"].cpu, init({})["obstacles"]) == ("Ours", 900, [])


UNRUNNABLE = {
    "privileged containers": job("a", "docker", task={"Config": {"privileged": True}}),
    "the runtime nvidia": job("a", "docker", task={"Config": {"runtime": "nvidia"}}),
    "the registry hub.service.consul:5000": job(
        "a", "docker", task={"Config": {"image": "hub.service.consul:5000/a:${TAG}"}}
    ),
    "9 cores": job("a", task={"Resources": {"Cores": 9}}),
    "its count is 0": job("a", group={"Count": 0}),
    "periodic block is disabled": job("a", Type="batch", Periodic={"Enabled": False}),
    "artifacts to download": job("a", task={"Artifacts": [{"GetterSource": "https://a.example"}]}),
    "it is a template of Jinja": {"jobs/a.nomad.hcl": 'job "a" {\n  datacenters = ["{{ datacenter }}"]\n}'},
    "Nomad cannot parse": {"jobs/a.nomad.hcl": 'job "a" {\n  group "g" {\n}'},
}


@pytest.mark.parametrize("why", UNRUNNABLE)
def test_a_job_that_cannot_run_is_listed_and_alone_stops_the_night(why):
    init(job("web"))
    before = init(UNRUNNABLE[why])["obstacles"]
    assert "no-job" not in [one["kind"] for one in before]
    Path("jobs/web.nomad.json").unlink()
    obstacles = init({})["obstacles"]
    assert any(why in one["what"] and "./jobs/a.nomad" in one["what"] for one in obstacles)
    assert "no-job" in [one["kind"] for one in obstacles]
    assert "next: remove the obstacles" in call("init").stdout


def test_jobs_that_all_wait_for_data_stop_the_night():
    files = job("a", task={"Templates": [{"EmbeddedTmpl": '{{ key "a/b" }}'}]})
    assert init(files)["obstacles"] == []
    Path("pytest.ini").write_text(Path("pytest.ini").read_text().replace("placeholders = true", "placeholders = false"))
    assert [one["kind"] for one in init({})["obstacles"]] == ["job-data", "no-job"]


def test_a_repository_with_only_templates_has_no_job_that_can_run():
    answer = init({"jobs/a.nomad.hcl": 'job "a" {\n  datacenters = ["{{ datacenter }}"]\n}'})
    assert "no-job" in [obstacle["kind"] for obstacle in answer["obstacles"]]
    assert "conftest.py" not in answer["files"]


def test_a_canary_with_a_static_port_gets_a_client():
    init(job("a", group={"Networks": [{"ReservedPorts": [{"Label": "a", "Value": 80}]}]}, Update={"Canary": 1}))
    assert [client.count for client in Example.load("./my-cluster").declared.clients.values()] == [2]


def test_a_job_in_json_that_cannot_be_read_is_listed_once():
    obstacles = init(job("sound") | job("odd", Datacenters="dc1"))["obstacles"]
    assert [(one["kind"], "odd.nomad.json: expected a list" in str(one)) for one in obstacles] == [
        ("job-invalid", True)
    ]


def test_a_template_that_terraform_renders_is_not_counted_as_a_misfit():
    rendered = {
        "deploy/main.tf": 'resource "nomad_job" "web" { jobspec = templatefile("job.tftpl", { name = "web" }) }',
        "deploy/job.tftpl": 'job "${name}" {\n  group "g" {\n    task "t" {\n      driver = "exec"\n    }\n  }\n}\n',
    }
    save(job("plain") | rendered)
    assert "1 of 1 job file fit" in call("init").output
