"""Every command and the bundled suite on a cluster that others use: each write is listed, and its state compared."""

import json
import os
import re
import sys
import xml.etree.ElementTree as ET
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
from support.cases.own_jobs import hcl
from support.eventually import eventually
from support.fakes.production import SHOP, Production, job_file
from support.labs.ci_jobs import evaluated
from support.labs.plain_agents import Done, call, network
from support.labs.workflows import INSTALLS, commands, load

from nomad_testkit.cli import main
from nomad_testkit.modules.bundle import examples_dir

READING = [
    "status",
    "status --json",
    "describe one",
    "describe database",
    "env",
    "events",
    "job status",
    "job status web",
    "job logs web",
    "logs one nomad",
    "shell -c print(nomad_cluster.consul.leader())",
    "sweep",
    "ui",
]
NEEDING_SSH = ["cp one:/etc/hostname .", "exec one true", "port-forward one 80", "reach one spare:22", "ssh one true"]
WITHOUT_A_CLUSTER = (
    "accept ami bench cloud completion config doctor examples iam-policy image init nightly promote report review up"
)

HARMFUL = """
import pytest
from nomad_testkit.checks import AllocationsRunning, ServiceHealthy
from nomad_testkit.errors import WriteRefused

def test_a_copy_stays_out_of_the_live_service(nomad_cluster):
    with nomad_cluster.submitted("shop.nomad.hcl") as job:
        nomad_cluster.require(AllocationsRunning(job), ServiceHealthy(job.services[0], 1), within=180)
        assert len(nomad_cluster.consul.health("shop")) == 1
        assert nomad_cluster.consul.services()[job.services[0]] == []
        assert (job.namespace, job.nomad.job(job.id)["Priority"]) == ("dev", 10)

def test_an_update_stays_as_harmless(nomad_cluster):
    with nomad_cluster.submitted("shop.nomad.hcl") as job:
        services = job.services
        job.update(count=2)
        nomad_cluster.require(AllocationsRunning(job), ServiceHealthy(services[0], 2), within=180)
        assert len(nomad_cluster.consul.health("shop")) == 1
        assert (job.namespace, job.nomad.job(job.id)["Priority"]) == ("dev", 10)
        assert job.running()[0].run("echo $NOMAD_NAMESPACE").stdout == "dev\\n"
        with pytest.raises(WriteRefused):
            job.update("agent.nomad.hcl")

@pytest.mark.parametrize("harm", [
    lambda cluster: cluster.submitted("agent.nomad.hcl").__enter__(),
    lambda cluster: cluster.nomad.deregister("web", purge=True),
    lambda cluster: cluster.nomad.put_variable("app/settings", {"owner": "a test"}),
    lambda cluster: cluster.nomad.put("/v1/var/of/prod", {"Namespace": "prod", "Items": {"owner": "a test"}}),
    lambda cluster: cluster.nomad.get(f"/v1/client/allocation/{cluster.nomad.job_allocations('web')[0]['ID']}/restart"),
    lambda cluster: cluster.job("web").update(count=0),
    lambda cluster: cluster.job("web").scale(0),
    lambda cluster: cluster.job("web").revert(0),
    lambda cluster: cluster.job("web").allocations()[0].run("true"),
    lambda cluster: cluster.job("web").allocations()[0].signal("SIGKILL"),
    lambda cluster: cluster.job("web").allocations()[0].restart(),
    lambda cluster: cluster.job("web").allocations()[0].stop(),
    lambda cluster: cluster.consul.delete_key("", recurse=True),
    lambda cluster: cluster.consul.force_leave("database"),
])
def test_harm_is_refused(nomad_cluster, harm):
    with pytest.raises(WriteRefused):
        harm(nomad_cluster)
"""
OWN_CLIENTS = """
import subprocess
import pytest
import requests
from nomad_testkit import wait_until
from nomad_testkit.errors import JobError, WriteRefused

def test_guarded(nomad_cluster):
    with pytest.raises(WriteRefused, match="environment"):
        nomad_cluster.environment()
    with pytest.raises(WriteRefused, match="did not create"):
        nomad_cluster.nomad.delete("/v1/namespace/prod")
    with nomad_cluster.namespace() as space:
        nomad_cluster.nomad.in_namespace(space).put_variable("left", {"by": "a test"})
        with nomad_cluster.submitted("page.nomad.hcl", space=space) as job:
            (allocation,) = wait_until("its allocation", job.running)
            assert job.namespace == space
            address = wait_until("its port", lambda: allocation.address("http"))
            assert address.port == allocation.port("http")
            assert requests.get(f"http://{address}/", proxies={"http": ""}).ok
            with pytest.raises(JobError, match="connect --ssh"):
                allocation.address("unused")

def test_unguarded(nomad_cluster):
    assert b"web" in subprocess.check_output(["nomad", "job", "status"], env=nomad_cluster.environment())
"""
PAGE = 'variable "space" {}' + hcl(
    f'command = "{sys.executable}"\n'
    'args = ["-m", "http.server", "-d", "local", "-b", "${NOMAD_IP_http}", "${NOMAD_PORT_http}"]',
    job="namespace = var.space",
    group='network {\nport "http" {}\nport "unused" {}\n}\nupdate { min_healthy_time = "0s" }',
)
DISTURBING = """
from nomad_testkit.faults import writing
from nomad_testkit.operations import drained

def test_all_is_restored(nomad_cluster):
    (spare,) = [host for host in nomad_cluster.clients if host.name == "spare"]
    with writing(nomad_cluster) as workload, drained(nomad_cluster, spare):
        workload.await_writes()
    workload.verify()
"""
KILLED = """
import os
from nomad_testkit.faults import writing

with writing(nomad_cluster):
    os._exit(9)
"""


@pytest.fixture(name="production", scope="module")
def _production(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Production]:
    with network(tmp_path_factory.mktemp("production")) as made:
        yield Production(made)


class User:
    """Runs commands with the variables in `env`, and sees that none prints a token."""

    def __init__(self, production: Production) -> None:
        self._network, self.env = production.network, production.environment

    def __call__(self, line: str, *more: str, status: int | None = 0) -> str:
        return self._checked(call(self._network, self.env, *line.split(), *more), status)

    def connect(self, env: Mapping[str, str], *options: str) -> None:
        self.env = dict(env)
        self("connect prod", *options)

    def pytest(self, *arguments: str, status: int = 0) -> str:
        command = [sys.executable, "-m", "pytest", "--nomad-attach=prod", "--nomad-report=report.html", *arguments]
        return self._checked(self._network.run(*command, env=self.env, check=False), status)

    def step(self, script: str, status: int = 0) -> str:
        env = {**self.env, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        return self._checked(self._network.run("bash", "-ec", script, env=env, check=False), status)

    def _checked(self, done: Done, status: int | None) -> str:
        printed = done.stdout + done.stderr
        assert status in (None, done.returncode), printed
        assert not [name for name, value in self.env.items() if "TOKEN" in name and value in printed]
        assert "Traceback" not in printed, printed
        return printed


@pytest.fixture(name="user")
def _user(production: Production, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[User]:
    """At the end, the owners' things are as before and no file has a token."""
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)
    before, user = production.state(), User(production)
    production.requests()
    user.connect(production.environment)
    yield user
    written = "".join(path.read_text(errors="replace") for path in tmp_path.rglob("*") if path.is_file())
    assert not [name for name, value in user.env.items() if "TOKEN" in name and value in written]
    user("down prod")
    assert production.writes() == set()
    eventually("the state as before", production.state, lambda state: state == before, seconds=60)  # Consul lags


def test_commands_only_read(production: Production, user: User) -> None:
    tried = {line.split()[0] for line in (*READING, *NEEDING_SSH)} | {
        "audit",
        "check",
        "connect",
        "down",
        *WITHOUT_A_CLUSTER.split(),
    }
    assert tried == set(main.commands)
    # No check is denied with the documented policies.
    printed = user("check --within 170")
    assert printed.count("checks not looked at") == printed.count("checks not looked at: units-active; needs SSH") == 1
    assert "nodes-ready: 1 node is ready, spare is ineligible" in printed
    for line in READING:
        assert "Permission denied" not in user(line)
    assert "rules passed" in user("audit", status=None)
    for line in NEEDING_SSH:
        assert "SSH" in user(line, status=None)
    assert production.writes() == set()


@pytest.mark.ci
def test_the_bundled_suite_writes_only_its_own_jobs(production: Production, user: User) -> None:
    """By the steps of the bundled job for an existing cluster."""
    (job,) = load(examples_dir() / "nightly/connected-github-actions.yml")["jobs"].values()
    connect, check, test = (step for step in commands(job) if not INSTALLS.search(step))
    user.env = evaluated(job["env"], lambda name: production.environment[name.partition(".")[2]])
    user.env["NOMAD_NAMESPACE"] = "dev"  # the only one that this token may write to

    user.step(connect)
    too_small = user.step(f"{check} --within 0", status=1)
    assert "exactly the 3 servers" in too_small
    assert "1 node is ready, expected 12" in too_small
    user("connect staging --servers 1 --clients 1")
    user.step(check)
    printed = user.step(test, status=1)
    user("down staging")

    cases = list(ET.parse("nomad-artifacts/junit.xml").iter("testcase"))
    # These agents have only the loopback interface, and the audit is right to object.
    assert [one.get("name") for one in cases if one.find("failure") is not None] == ["test_rule[job-address-local]"]
    outcomes = [one.find("skipped") is None for one in cases if one.attrib["classname"].endswith("test_cluster")]
    assert (outcomes.count(True), outcomes.count(False)) == (5, 7)
    assert Path("nomad-artifacts/report.html").exists()
    assert "UnitsActive; needs SSH" in printed
    assert production.writes() == {
        "POST /v1/jobs?namespace=dev",
        "DELETE /v1/job/nomad-testkit-probe-batch?namespace=dev",
        "DELETE /v1/job/nomad-testkit-probe-service?namespace=dev",
    }


@pytest.mark.ci
def test_a_test_harms_nobody_even_with_a_management_token(production: Production, user: User) -> None:
    user.connect(production.operator)
    Path("shop.nomad.hcl").write_text(job_file("shop", "prod", SHOP))
    Path("agent.nomad.hcl").write_text(job_file("agent", kind="system"))
    Path("test_harmful.py").write_text(HARMFUL)
    assert " 16 passed" in user.pytest("test_harmful.py")
    assert production.writes() == {"POST /v1/jobs?namespace=dev", "DELETE /v1/job/nomad-testkit-shop?namespace=dev"}


@pytest.mark.ci
def test_a_test_harms_nobody_with_its_own_clients(production: Production, user: User) -> None:
    Path("page.nomad.hcl").write_text(PAGE)
    Path("test_clients.py").write_text(OWN_CLIENTS)
    user.connect(production.operator)
    assert " 1 passed" in user.pytest("test_clients.py::test_guarded")
    assert {re.sub(r"nomad-testkit-test-\w+", "OWN", line) for line in production.writes()} == {
        "PUT /v1/namespace/OWN?namespace=dev",
        "PUT /v1/var/left?namespace=OWN",
        "POST /v1/jobs?namespace=OWN",
        "DELETE /v1/job/nomad-testkit-case?namespace=OWN",
        "DELETE /v1/var/left?namespace=OWN&region=global",
        "DELETE /v1/namespace/OWN?namespace=dev",
    }
    assert [one["Name"] for one in production.api("/v1/namespaces")] == ["default", "dev", "prod"]
    user.connect(production.operator, "--allow-faults")
    assert " 1 passed" in user.pytest("test_clients.py::test_unguarded")


def test_a_job_is_its_namespace_and_its_id(production: Production, user: User) -> None:
    user.connect(production.operator)
    node = production.api("/v1/nodes?resources=true")[0]
    memory = f"memory = {node['NodeResources']['Memory']['MemoryMB'] - 10}"
    hog = job_file("hog", kind="system").replace("priority  = 20", "priority = 90").replace("memory = 16", memory)
    for text, refusal in (
        (job_file("web"), "would replace the job 'web', which nomad_testkit did not submit"),
        (hog, "would preempt allocations of dev/web, prod/"),
        (job_file("new", "prod"), "expected the connection's namespace dev, found prod"),
        (job_file("new", group=SHOP), "would join the existing service shop"),
        (job_file("new", group=SHOP.replace("shop", "sh${meta.rest}")), "may join the existing service shop"),
        (job_file("new").replace("priority", 'region = "us"\n priority'), "region global, found us"),
    ):
        Path("job.nomad.hcl").write_text(text)
        assert refusal in user("job run job.nomad.hcl", status=2)
    assert "only in prod; --namespace selects one" in user("job stop --purge shop", status=2)
    assert json.loads(user("job status shop --json"))["namespace"] == "prod"
    assert production.writes() == set()

    for namespace in ("dev", "prod"):
        production.submit(job_file("api", namespace))
    Path("job.nomad.hcl").write_text(job_file("api"))
    user("job run job.nomad.hcl --detach --force")
    user("job run job.nomad.hcl --detach")
    user("job stop --purge api")
    assert production.writes() == {"POST /v1/jobs?namespace=dev", "DELETE /v1/job/api?namespace=dev"}
    user("job stop --purge api --namespace prod")
    assert production.writes() == {"DELETE /v1/job/api?namespace=prod"}


def test_a_failed_test_reads_the_state_once_and_logs_in_only_to_nomads_hosts(
    production: Production, user: User
) -> None:
    Path("ssh.conf").write_text(f"ProxyCommand sh -c 'echo %n >> {Path('logins').absolute()}'\n")
    user.connect(production.environment, "--ssh-config", "ssh.conf")
    Path("test_fails.py").write_text("def test_fails(nomad_cluster): assert False, 'spare and database'")
    production.requests()
    user.pytest("test_fails.py", status=1)
    paths = [line.partition("?")[0] for line in production.requests()]
    assert (paths.count("GET /v1/evaluations"), paths.count("GET /v1/health/state/any")) == (1, 1)
    (dump,) = Path().glob("nomad-artifacts/*/*/*/nomad-api.json")
    assert [job["ID"] for job in json.loads(dump.read_text())["jobs"]] == ["web"]
    for line in ("check --within 0", "status", "logs"):
        user(line, status=None)
    assert set(Path("logins").read_text().split()) == {"one", "spare"}


def test_faults_and_operations_restore_what_they_found(production: Production, user: User) -> None:
    user.connect(production.operator, "--allow-faults")
    Path("test_disturbing.py").write_text(DISTURBING)
    user.pytest("test_disturbing.py")
    user("shell -c", KILLED, status=9)
    assert len(production.state()["keys"]) == 2
    user.env = {}
    assert "add --force to forget them" in user("down prod", status=1)
    user.env = production.operator
    assert "undone now: delete nomad-testkit/register" in user("down prod")
    user.connect(production.environment)
    paths = {re.sub(r"[0-9a-f-]{36}|\?.*", "", line) for line in production.writes()}
    data = {f"{method} /v1/{store}/nomad-testkit/register" for method in ("PUT", "DELETE") for store in ("kv", "var")}
    assert paths == {"PUT /v1/node//drain", *data}


@pytest.mark.ci
def test_a_token_goes_only_to_its_own_cluster(production: Production, user: User) -> None:

    others = {"NOMAD_TOKEN": "of-another-nomad", "CONSUL_HTTP_TOKEN": "of-another-consul"}
    user.env = {"NOMAD_ADDR": "http://127.0.0.1:9", **others}
    assert "CONSUL_HTTP_TOKEN was not sent" in user("status", status=1)
    user.env["CONSUL_HTTP_TOKEN"] = production.environment["CONSUL_HTTP_TOKEN"]
    assert "NOMAD_TOKEN was not sent" in user("status", status=1)
    user("check --name prod --within 0", status=1)
    assert not any(map(production.has_seen, others.values()))
    production.requests()
    user.env = {name: production.environment[name] for name in others}
    user("status")
    assert all(map(production.has_seen, user.env.values()))
