"""What users' jobs do that the bundled ones do not: rescheduled, refused, in a namespace, with children."""

import json
import re
import secrets
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from support.cases.own_jobs import NO_SECOND_TRY, PERIODIC, hcl
from support.eventually import SECONDS, eventually

from nomad_testkit import Cluster
from nomad_testkit.checks import AllocationsRunning, BatchCompleted, ServiceHealthy, Spread
from nomad_testkit.checks.job_state import job_state
from nomad_testkit.checks.scheduling import allocations_on
from nomad_testkit.deployment.evidence import save_task_outputs
from nomad_testkit.errors import AgentApiError, CheckFailed, UsageError, headline
from nomad_testkit.jobs.files import Text
from nomad_testkit.jobs.job import Job, parse
from nomad_testkit.wait import Pending

# The first of a job's allocations fails, all others run.
FAILS_ONCE = """
  command = "/bin/sh"
  args = ["-c", "if mkdir /var/tmp/$NOMAD_JOB_NAME || [ -e /var/tmp/$NOMAD_JOB_NAME/$NOMAD_ALLOC_ID ]; then
    touch /var/tmp/$NOMAD_JOB_NAME/$NOMAD_ALLOC_ID; exit 3; fi; exec sleep 1000"]
""".replace("\n    ", " ")
RESCHEDULED = """
  restart {
    attempts = 0
    mode     = "fail"
  }
  reschedule {
    delay          = "5s"
    delay_function = "constant"
    unlimited      = true
  }
"""


def failure(cluster: Cluster, job: Job) -> str:
    """Tell what is said of a job that cannot run, which has to be at once."""
    with pytest.raises(CheckFailed) as caught:
        cluster.require(AllocationsRunning(job), within=SECONDS)
    assert "Waiting longer cannot help" in str(caught.value)
    return str(caught.value)


def test_a_failed_tasks_stderr_outlives_the_purge(nomad_cluster: Cluster, tmp_path: Path) -> None:
    script = "echo 'error: no config, password=hunter22' >&2; echo bye >&2; sleep 1; exit 3"
    text = hcl(f'command = "/bin/sh"\nargs = ["-c", "{script}"]', group=NO_SECOND_TRY)

    def saved(error: BaseException, folder: Path) -> list[str]:
        save_task_outputs(nomad_cluster, error, folder)
        return [path.read_text() for path in folder.glob("tasks/*.stderr.log")]

    def run() -> None:
        with nomad_cluster.submitted(text) as job:
            eventually("its failure", job.allocations, lambda found: any(a["ClientStatus"] == "failed" for a in found))
            assert stderr in saved(AssertionError(), tmp_path / "registered")
            nomad_cluster.require(AllocationsRunning(job), within=SECONDS)

    stderr = "error: no config, password=(hidden)\nbye\n"
    with pytest.raises(CheckFailed, match=r"stderr of the task .* ends:\n +\| error: no config") as caught:
        run()
    assert headline(caught.value).endswith(" wrote: error: no config, password=(hidden)")
    assert stderr in saved(caught.value, tmp_path / "purged")


def test_jobs_that_nomad_reschedules_are_not_dead(nomad_cluster: Cluster) -> None:
    """Five of them: for about a second after the failure Nomad calls such a job dead, and has no evaluation for it."""
    text = hcl(FAILS_ONCE, group=RESCHEDULED)

    def runs_after_its_failure(job: Job) -> bool:
        # The first allocation runs for a moment too.
        has_failed = any(one["ClientStatus"] == "failed" for one in job.allocations())
        nomad_cluster.require(AllocationsRunning(job), within=SECONDS)
        return has_failed

    with ExitStack() as stack, ThreadPoolExecutor(5) as pool:
        jobs = [
            stack.enter_context(nomad_cluster.submitted(text, name=f"again{number}", may_crash=True))
            for number in range(5)
        ]
        list(pool.map(lambda job: eventually("a rescheduled allocation", lambda: runs_after_its_failure(job)), jobs))


def test_a_batch_job_that_nomad_reschedules_is_not_dead_either(nomad_cluster: Cluster) -> None:
    policy = RESCHEDULED.replace("unlimited      = true", 'attempts = 2\n    interval = "1h"')
    # On one client, where it leaves its mark: it fails on each that it comes to for the first time.
    here = f'constraint {{\nattribute = "${{node.unique.name}}"\nvalue = "{nomad_cluster.clients[0].instance_id}"\n}}'
    text = hcl(FAILS_ONCE.replace("sleep 1000", "true"), job='type = "batch"\n' + here, group=policy)
    with nomad_cluster.submitted(text) as job:
        nomad_cluster.require(BatchCompleted(job), within=SECONDS)
        assert "failed" in {one["ClientStatus"] for one in job.allocations()}, "nothing was rescheduled"


TEMPLATE = """
  template {
    source      = "local/missing.tpl"
    destination = "local/there"
  }
"""
ARTIFACT = """
  artifact {
    source = "http://127.0.0.1:9/missing"
  }
"""


@pytest.mark.parametrize(
    ("source", "reasons"),
    [
        (hcl(group=NO_SECOND_TRY, task=TEMPLATE), ["missing.tpl"]),
        (hcl(group=NO_SECOND_TRY, task=ARTIFACT), ["Failed Artifact Download", "http://127.0.0.1:9/missing"]),
        (hcl(group=NO_SECOND_TRY, task='user = "nobody-knows"'), ["Driver Failure", "unknown user nobody-knows"]),
    ],
    ids=["template", "artifact", "user"],
)
def test_a_task_that_cannot_run_shows_nomads_reason(nomad_cluster: Cluster, source: str, reasons: list[str]) -> None:
    with nomad_cluster.submitted(source) as job:
        said = failure(nomad_cluster, job)
        for reason in reasons:
            assert reason in said


def test_a_job_file_with_a_mistake(nomad_cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "wrong.nomad.hcl"
    for mistake, said in (("cuont = 2", 'Did you mean "count"'), ("count = }", "Invalid expression")):
        file.write_text(hcl(group=f"{mistake}\n"))
        wanted = rf"{file}: Nomad cannot parse this job: .*input\.hcl:\d+,.*{said}"
        with pytest.raises(UsageError, match=wanted), nomad_cluster.submitted(file):
            pass


def test_an_empty_node_pool_is_no_matter_of_datacenters(nomad_cluster: Cluster) -> None:
    nomad = nomad_cluster.nomad
    nomad.put("/v1/node/pools", {"Name": "gpu"})
    try:
        with nomad_cluster.submitted(hcl(job='node_pool = "gpu"')) as job:
            said = failure(nomad_cluster, job)
    finally:
        nomad.raw.jobs.session.delete(f"{nomad.address}/v1/node/pool/gpu").raise_for_status()
    assert "no nodes in node pool 'gpu'; the ready clients are in [default]" in said
    assert "datacenter" not in said


CONSTRAINTS = """
  constraint {
    attribute = "${meta.rack}"
    value     = "r1"
  }
  constraint {
    attribute = "${attr.kernel.name}"
    value     = "linux"
  }
  constraint {
    attribute = "${attr.nomad.version}"
    operator  = "semver"
    value     = ">= 99.0.0"
  }
"""


def test_a_class_of_nodes_that_does_not_fit_is_told_by_its_constraints(nomad_cluster: Cluster) -> None:
    one = hcl(job=CONSTRAINTS)
    start, end = one.index("group "), one.rindex("}")
    both = one[:end] + one[start:end].replace('"one"', '"two"') + "}\n"
    with nomad_cluster.submitted(both) as job:
        ineligible = re.compile(r"ConstraintFiltered.: {[^}]*computed class ineligible").search
        eventually("a group whose class is ineligible", lambda: repr(job.evaluations()), ineligible)
        said = failure(nomad_cluster, job)
        assert "no ready client meets ${meta.rack} = r1" in said
        assert "no ready client meets ${attr.nomad.version} semver >= 99.0.0" in said
        for wrong in ("computed class", "kernel.name", "datacenter"):
            assert wrong not in said


def test_a_job_in_another_namespace_runs_and_is_stopped(nomad_cluster: Cluster) -> None:
    """Asked without its namespace, Nomad knows no such job, and it would run on unseen."""
    nomad = nomad_cluster.nomad
    nomad.put("/v1/namespace/prod", {"Name": "prod"})
    try:
        with nomad_cluster.submitted(hcl(job='namespace = "prod"')) as job:
            nomad_cluster.require(AllocationsRunning(job), within=SECONDS)
            running = {one["ID"] for one in job.allocations()}
            assert processes(nomad_cluster, running) == running
        assert not processes(nomad_cluster, running)
        assert not nomad.get("/v1/jobs", namespace="*", prefix=job.id)
    finally:
        nomad.raw.jobs.session.delete(f"{nomad.address}/v1/namespace/prod").raise_for_status()


def test_a_task_that_keeps_crashing_does_not_run(nomad_cluster: Cluster) -> None:
    restart = 'restart {\nattempts = 100\ninterval = "1h"\ndelay = "1s"\nmode = "delay"\n}'
    crashes = 'command = "/bin/sh"\nargs = ["-c", "sleep 2; exit 3"]'
    said = list[str]()
    with nomad_cluster.submitted(hcl(crashes, group=restart)) as job:

        def restarts() -> int:
            count = sum(one.restarts for one in job.allocations())
            if count:
                verdict = AllocationsRunning(job).verdict(nomad_cluster)
                assert isinstance(verdict, Pending), verdict
                said.append(verdict.seen)
            return count

        eventually("four restarts", restarts, lambda count: count >= 4)
    assert any("is running, restarted" in one for one in said)


def test_a_service_that_is_restarted_gets_its_port_back(nomad_cluster: Cluster) -> None:
    """As by `nomad job restart`: the old process leaves connections in the kernel for a minute."""
    with nomad_cluster.submitted("bundled:web", count=1) as job:
        nomad_cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, 1), within=SECONDS)
        (allocation,) = job.allocations()
        allocation.restart()
        nomad_cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, 1), within=SECONDS)
        assert [one["ID"] for one in job.allocations()] == [allocation["ID"]]


def test_a_system_job_runs_on_every_client_whatever_its_count(nomad_cluster: Cluster) -> None:
    with nomad_cluster.submitted(hcl(job='type = "system"')) as job:
        nomad_cluster.require(Spread(job, clients=len(nomad_cluster.clients)), within=SECONDS)
        assert len(job.allocations()) == len(nomad_cluster.clients)


@pytest.mark.parametrize(("kernel", "reason"), [("linux", "host volumes 'absent' are not on 1 node"), ("plan9", None)])
def test_the_scheduler_explains_a_client_that_a_system_job_selects(
    nomad_cluster: Cluster, kernel: str, reason: str | None
) -> None:
    constraint = f'constraint {{\nattribute = "${{attr.kernel.name}}"\nvalue = "{kernel}"\n}}'
    volume = 'volume "v" {\ntype = "host"\nsource = "absent"\n}'
    with nomad_cluster.submitted(hcl(job=f'type = "system"\n{constraint}', group=volume)) as job:
        assert "cannot be placed" in failure(nomad_cluster, job)
        reasons = [client.why for client in job_state(job.nomad, job.id).left_out]
    assert reasons == ([reason] * len(nomad_cluster.clients) if reason else [])


def test_a_job_keeps_its_id_and_has_a_service_without_a_port_that_is_named_at_run_time(nomad_cluster: Cluster) -> None:
    job_id = f"kept-{secrets.token_hex(3)}"
    source = hcl(group='service {\nname = "${NOMAD_JOB_NAME}-${NOMAD_ALLOC_INDEX}-${attr.kernel.name}"\n}')
    with nomad_cluster.submitted(source, name=job_id, keep_id=True) as job:
        with pytest.raises(AgentApiError, match="job already exists"):
            job.nomad.register(job.spec, only_new=True)
        nomad_cluster.require(ServiceHealthy(f"{job_id}-0-linux", 1), within=SECONDS)
        eventually("the name of its service", lambda: job.services, lambda names: names == (f"{job_id}-0-linux",))
    assert nomad_cluster.nomad.find_job(job_id) is None


def test_a_job_that_only_starts_others_has_no_allocations_to_wait_for(nomad_cluster: Cluster) -> None:
    with nomad_cluster.submitted(hcl(job=PARAMETERIZED)) as job:
        assert "is parameterized: it has no allocations of its own" in failure(nomad_cluster, job)


PARAMETERIZED = 'type = "batch"\nparameterized {}'


def processes(cluster: Cluster, ids: set[str]) -> set[str]:
    """List which of some allocations have a process on a client."""
    return ids & {one for host in cluster.nomad_clients for one in allocations_on(host)}


@pytest.mark.parametrize("kind", [PERIODIC, PARAMETERIZED], ids=["periodic", "parameterized"])
@pytest.mark.parametrize("purge", [True, False])
def test_no_child_outlives_its_job(nomad_cluster: Cluster, kind: str, purge: bool) -> None:
    nomad = nomad_cluster.nomad
    with nomad_cluster.submitted(hcl(job=kind)) as job:

        def running() -> set[str]:
            if kind == PARAMETERIZED and len(job.children()) < 2:
                job.dispatch()
            allocations = [alloc for child in job.children() for alloc in nomad.job_allocations(child["ID"])]
            return processes(nomad_cluster, {one["ID"] for one in allocations if one["ClientStatus"] == "running"})

        enough = 1 if kind == PERIODIC else 2
        planted = eventually("children that run", running, lambda ids: len(ids) >= enough)
        if not purge:
            job.stop(purge=False, within=SECONDS)
            assert all(one["Stop"] for one in job.children())
            assert not processes(nomad_cluster, planted)
    assert not processes(nomad_cluster, planted)
    assert not nomad.get("/v1/jobs", prefix=job.id)


TYPED = """
variable "tag" {
  type = string
}
variable "number" {
  type = number
}
variable "zones" {
  type = list(string)
}
/*
variable "commented" {}
*/
job "typed" {
  type = "batch"
  meta {
    tag    = var.tag
    number = var.number
    zones  = join("-", var.zones)
    told   = file("told/words.txt")
  }
  group "one" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $NOMAD_META_tag $NOMAD_META_number $NOMAD_META_zones $NOMAD_META_told"]
      }
    }
  }
}
"""


def test_variables_and_files_are_what_nomads_own_command_makes_of_them(
    nomad_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "told").mkdir()
    (tmp_path / "told" / "words.txt").write_text("$${x}")
    job_file, var_file = tmp_path / "typed.nomad.hcl", tmp_path / "some.hcl"
    job_file.write_text(TYPED)
    var_file.write_text('zones = ["file"]\nnumber = 2\n')
    for name, value in {"number": "1", "zones": '["environment"]', "commented": "x"}.items():
        monkeypatch.setenv(f"NOMAD_VAR_{name}", value)
    with nomad_cluster.submitted(job_file, var_files=[var_file], tag=Text("1.10"), number=Text("1e3")) as job:
        nomad_cluster.require(BatchCompleted(job, output="1.10 1000 file "), within=SECONDS)
        assert job.spec["Meta"]["told"] == "$${x}"
    with pytest.raises(UsageError, match=r"but not tga; did you mean tag\?"):
        parse(nomad_cluster.nomad, job_file, tga="1")
    with pytest.raises(UsageError, match='"commented"'):
        parse(nomad_cluster.nomad, job_file, commented="1")


def test_files_are_found_where_nomads_own_command_finds_them(
    nomad_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """From the current folder, whatever the path is made of; only if none is there, beside the job file."""
    for folder in ("jobs", "here"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "größe.txt").write_text(folder)
    job_file = tmp_path / "jobs" / "x.nomad.hcl"
    told = "told = /* from */ <<END\n${file(var.größe)}\nEND\n"
    job_file.write_text('variable "größe" {}\n' + hcl(job=f"meta {{\n{told}}}"))
    for folder, found in (("here", "here"), ("jobs", "jobs"), (".", "jobs")):
        monkeypatch.chdir(tmp_path / folder)
        assert parse(nomad_cluster.nomad, job_file, größe="größe.txt")["Meta"] == {"told": f"{found}\n"}
    with pytest.raises(UsageError, match=r"no file exists at none\.txt"):
        parse(nomad_cluster.nomad, job_file, größe="none.txt")


@pytest.mark.parametrize("wrapped", [True, False])
def test_a_job_in_json_runs(nomad_cluster: Cluster, tmp_path: Path, wrapped: bool) -> None:
    with nomad_cluster.submitted("bundled:batch", message="from JSON") as job:
        nomad_cluster.require(BatchCompleted(job), within=SECONDS)
        inspected = nomad_cluster.nomad.job(job.id)  # which is what `nomad job inspect` prints, wrapped
        job.stop(purge=False)
        stopped = nomad_cluster.nomad.job(job.id)
    for facts in (inspected, stopped):
        spec: Mapping[str, Any] = {"Job": facts} if wrapped else facts
        file = tmp_path / "job.json"
        file.write_text(json.dumps(spec))
        with nomad_cluster.submitted(file, name="json") as again:
            nomad_cluster.require(BatchCompleted(again, output="from JSON"), within=SECONDS)
