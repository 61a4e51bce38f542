"""A job's whole life through `Job` and `Allocation`, also with ACLs and TLS, and outside the default namespace."""

import copy
import json
import re
import secrets
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from support.cases.own_jobs import NO_SECOND_TRY, hcl
from support.command_line import call
from support.eventually import SECONDS
from support.labs.lost_versions import lose_after

from nomad_testkit import Allocation, Cluster, Job, wait_until
from nomad_testkit.agents.clients.nomad import NomadClient
from nomad_testkit.checks import AllocationsRunning, BatchCompleted, DeploymentSucceeds
from nomad_testkit.errors import CheckFailed, CommandFailed, JobError, UsageError, WaitTimeout, full_message
from nomad_testkit.jobs.probes import MESSAGE, probe_job

pytestmark = pytest.mark.nomad_topology("colocated", "separate", "encrypted")

SERVICE = """
variable "space" {}
variable "word" { default = "one" }
variable "canary" { default = 0 }
variable "last" { default = "exec sleep 1000" }

job "service" {
  namespace = var.space
  group "g" {
    update {
      canary           = var.canary
      auto_revert      = true
      min_healthy_time = "1s"
      healthy_deadline = "5m"
    }
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      delay          = "1h"
      delay_function = "constant"
    }
    task "prepare" {
      driver = "raw_exec"
      lifecycle { hook = "prestart" }
      config {
        command = "/bin/sh"
        args    = ["-c", "echo ${var.word} > $NOMAD_ALLOC_DIR/data/word"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
    task "main" {
      driver = "raw_exec"
      template {
        data        = "grüße = ${var.word}"
        destination = "local/a b&c.conf"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "echo started ✓; ${var.last}"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"""


@pytest.fixture
def space(nomad_cluster: Cluster) -> Iterator[str]:
    name = f"team-{secrets.token_hex(3)}"
    nomad_cluster.nomad.put(f"/v1/namespace/{name}", {"Name": name})
    yield name
    nomad_cluster.nomad.delete(f"/v1/namespace/{name}")


def words(job: Job) -> list[str]:
    return sorted(allocation.read("alloc/data/word").strip() for allocation in job.running())


def use_commands(allocation: Allocation, cluster: Cluster) -> None:
    assert allocation.run("true").stdout == ""
    result = allocation.run("echo a; echo b; echo c >&2; exit 3", check=False)
    assert (result.status, result.stdout, result.stderr) == (3, "a\nb\n", "c\n")
    assert allocation.run(["/bin/echo", "$HOME; ä"]).stdout == "$HOME; ä\n"
    assert allocation.run("seq 100000").stdout.split() == [str(number) for number in range(1, 100001)]
    with pytest.raises(CommandFailed, match=rf"task main of \S+ \({allocation.id[:8]}\).* status 3: no luck") as failed:
        allocation.run("echo no luck: password=hunter22 >&2; exit 3")
    assert "hunter22" not in full_message(failed.value)
    assert "| started ✓" in full_message(failed.value)
    with pytest.raises(JobError, match=r"did not end within 0.5 s; its task main wrote: started ✓"):
        allocation.run("sleep 1000", timeout=0.5)
    with pytest.raises(UsageError, match="has no task 'mian': did you mean main"):
        allocation.run("true", task="mian")

    nomad = cluster.nomad.in_namespace(allocation["Namespace"])
    assert nomad.exec_output(allocation.id, "main", ["/bin/sh", "-c", "true"]) == ""
    with closing(cluster.servers[0].connect_through_shell("nomad")) as tunnelled:  # as behind a closed security group
        assert isinstance(tunnelled, NomadClient)
        assert tunnelled.in_namespace(nomad.namespace).exec_output(allocation.id, "main", ["/bin/true"]) == ""
    assert nomad.exec_output(allocation.id, "main", ["/bin/sh", "-c", "echo one; exec sleep 1000"]) == "one"
    with pytest.raises(CommandFailed, match="status 3: bad"):
        nomad.exec_output(allocation.id, "main", ["/bin/sh", "-c", "echo bad >&2; exit 3"])


@pytest.mark.ci
def test_an_allocation_is_an_object_and_a_dictionary(nomad_cluster: Cluster, space: str) -> None:
    with nomad_cluster.submitted(SERVICE, space=space) as job:
        nomad_cluster.require(AllocationsRunning(job), within=SECONDS)
        [allocation] = job.running()
        wait_until("its first line", allocation.logs, within=SECONDS)
        assert (allocation.group, allocation.status, allocation.version, allocation.restarts) == ("g", "running", 0, 0)
        assert json.loads(json.dumps(allocation)) == copy.deepcopy(allocation) == allocation
        assert allocation.host.run(
            f"grep -lz NOMAD_ALLOC_ID={allocation.id} /proc/*/environ", sudo=True, check=False
        ).stdout
        assert allocation.read("local/a b&c.conf") == allocation.read("main/local/a b&c.conf") == "grüße = one"
        with pytest.raises(JobError, match=rf"read main/local/absent of {job.id}.*no such file.*wrote: started ✓"):
            allocation.read("local/absent")
        for path, why in (("local", "is a directory"), ("secrets/api.sock", "prohibited"), ("../../x", "escapes")):
            with pytest.raises(JobError, match=why):
                allocation.read(path)
        allocation.run("seq 100000 > local/long")
        assert allocation.read("local/long").split() == [str(number) for number in range(1, 100001)]
        assert (allocation.logs(), allocation.logs(stream="stderr")) == ("started ✓\n", "")
        use_commands(allocation, nomad_cluster)

        allocation.restart()
        wait_until("a second start", lambda: allocation.logs().count("started") == 2, within=SECONDS)
        assert wait_until("the servers to count it", lambda: allocation.restarts, within=SECONDS) == 1
        assert any(event.startswith("Restart Signaled: ") for event in allocation.events())
        allocation.stop()
        wait_until("its end", lambda: allocation.status == "complete", within=SECONDS)
        with pytest.raises(JobError, match=r"cannot run `true` in task main of .* is complete"):
            allocation.run("true")
    with pytest.raises(JobError, match="Nomad no longer has it"):
        job.update(word="two")


@pytest.fixture
def updated(nomad_cluster: Cluster, space: str) -> Iterator[Job]:
    """A job whose version 1 is deployed."""
    with nomad_cluster.submitted(SERVICE, space=space) as job:
        nomad_cluster.require(DeploymentSucceeds(job), within=SECONDS)
        job.update(word="two")
        nomad_cluster.require(DeploymentSucceeds(job), within=SECONDS)
        yield job


@pytest.mark.ci
def test_checks_follow_each_change(nomad_cluster: Cluster, space: str, tmp_path: Path) -> None:
    def require(*expected: str) -> None:
        nomad_cluster.require(AllocationsRunning(job), within=SECONDS)
        assert words(job) == list(expected)

    def await_deployment() -> None:
        """Nomad can lose a version that is submitted just as the last one becomes stable; see the next test."""
        nomad_cluster.require(DeploymentSucceeds(job), within=SECONDS)

    with nomad_cluster.submitted(SERVICE, space=space) as job:
        require("one")
        await_deployment()
        job.nomad.register(job.spec | {"TaskGroups": [job.spec["TaskGroups"][0] | {"Count": 2}]})
        require("one", "one")
        await_deployment()
        job.update(count=1, word="two")
        require("two")
        job.scale(2)  # while the deployment may still run
        require("two", "two")
        await_deployment()
        job.revert(0)
        require("one")
        job.scale(2)
        (tmp_path / "next.nomad.hcl").write_text(SERVICE.replace('default = "one"', 'default = "next"'))
        await_deployment()
        job.update(tmp_path / "next.nomad.hcl")
        require("next")
        assert nomad_cluster.job(job.id, namespace=space).version == job.version == 6


@pytest.mark.parametrize(
    ("request_name", "change"),
    [
        pytest.param("register", lambda job: job.update(count=2), id="update", marks=pytest.mark.ci),
        pytest.param("revert_job", lambda job: job.revert(0), id="revert"),
        pytest.param("scale_job", lambda job: job.scale(2), id="scale"),
    ],
)
def test_a_version_that_nomad_has_lost_is_no_success(
    nomad_cluster: Cluster,
    updated: Job,
    monkeypatch: pytest.MonkeyPatch,
    request_name: str,
    change: Callable[[Job], None],
) -> None:
    lose_after(monkeypatch, request_name, updated.id, back_to=1)
    change(updated)
    assert updated.nomad.job(updated.id)["Version"] == 1
    lost = "is at version 1, although version 2 was submitted"
    for check in (AllocationsRunning, DeploymentSucceeds):
        with pytest.raises(CheckFailed, match=lost):
            nomad_cluster.require(check(updated), within=1)
    for verb in (updated.deployment, updated.promote):
        with pytest.raises(JobError, match=lost):
            verb()

    monkeypatch.undo()
    updated.update(count=1, word="two")  # what Nomad has, so it stores no version, and the lost one stays the highest
    assert updated.version == 1


def test_job_run_fails_if_nomad_loses_its_version(
    nomad_cluster: Cluster, updated: Job, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    file = tmp_path / "next.json"
    file.write_text(json.dumps({"Job": updated.spec | {"Priority": 60}}))
    lose_after(monkeypatch, "register", updated.id, back_to=1)
    result = call("job", "run", str(file), "--name", nomad_cluster.run_id, "--timeout", "5")
    assert result.exit_code == 1, result.output
    assert "is at version 1, although version 2 was submitted" in result.output


@pytest.mark.ci
def test_a_job_that_is_purged_and_submitted_again_has_lost_no_version(nomad_cluster: Cluster, updated: Job) -> None:
    found = nomad_cluster.job(updated.id, namespace=updated.namespace)
    updated.stop(purge=True)
    updated.nomad.register(updated.spec)
    assert (updated.nomad.job(updated.id)["Version"], found.version) == (0, 1)
    for job in (found, updated):
        nomad_cluster.require(AllocationsRunning(job), DeploymentSucceeds(job), within=SECONDS)


@pytest.mark.ci
def test_a_canary_is_promoted_and_a_bad_one_is_reverted(nomad_cluster: Cluster, space: str) -> None:
    with nomad_cluster.submitted(SERVICE, space=space, canary=1) as job:
        with pytest.raises(JobError, match=f"cannot promote {job.id}: .* has no canaries"):
            job.promote()
        nomad_cluster.require(DeploymentSucceeds(job), within=SECONDS)
        job.update(word="two")
        assert job.deployment().version == 1
        with pytest.raises(JobError, match=f"cannot scale group g of {job.id} to 2: .* awaits promotion"):
            job.scale(2, within=SECONDS)
        wait_until("a canary", lambda: words(job) == ["one", "two"], within=SECONDS)
        job.promote(within=SECONDS)
        nomad_cluster.require(DeploymentSucceeds(job), AllocationsRunning(job), within=SECONDS)
        assert words(job) == ["two"]

        job.update(word="three", last="echo 'error: no such word' >&2; exit 3")
        wait_until("its failure", lambda: any(one.status == "failed" for one in job.allocations()), within=SECONDS)
        with pytest.raises(JobError, match=r"0 of 1 canaries .*Exit Code: 3; its task main wrote: error: no such word"):
            job.promote(within=1)
        with pytest.raises(CheckFailed, match=r"is failed: task main: Terminated: Exit Code: 3"):
            nomad_cluster.require(DeploymentSucceeds(job), within=1)
        job.nomad.put(f"/v1/deployment/fail/{job.deployment().id}", {"DeploymentID": job.deployment().id})
        assert (job.deployment().status, job.deployment().reverted_to) == ("failed", 1)
        with pytest.raises(CheckFailed, match="reverted to version 1"):
            nomad_cluster.require(AllocationsRunning(job), within=SECONDS)
        assert words(job) == ["two"]


@pytest.mark.ci
def test_children_are_dispatched_and_launched(nomad_cluster: Cluster, space: str) -> None:
    prints = 'command = "/bin/sh"\nargs = ["-c", "echo $NOMAD_META_day; cat local/payload || true"]'
    batch = f'namespace = "{space}"\ntype = "batch"\n'
    parameterized = hcl(
        prints, job=batch + 'parameterized { meta_required = ["day"] }', task='dispatch_payload { file = "payload" }'
    )
    periodic = hcl(prints, job=batch + 'periodic { cron = "@yearly" }', group=NO_SECOND_TRY)
    with nomad_cluster.submitted(parameterized) as job, nomad_cluster.submitted(periodic) as yearly:
        child, launch = job.dispatch(meta={"day": "monday"}, payload="hello"), yearly.dispatch()
        assert len({launch.id, yearly.dispatch().id, yearly.dispatch().id}) == 3
        wait_until("its output", lambda: list(child.logs().values()) == ["monday\nhello"], within=SECONDS)
        nomad_cluster.require(BatchCompleted(child), BatchCompleted(launch), within=SECONDS)
        wait_until("its end", lambda: child.status == "dead", within=SECONDS)
        assert child.allocations()[0].host in nomad_cluster.nomad_clients
        with pytest.raises(JobError, match=f"cannot dispatch {job.id}: .*required meta keys.*day"):
            job.dispatch()
        with pytest.raises(JobError, match="no deployment for version 0 of this batch job"):
            child.deployment()
    assert (child.status, nomad_cluster.nomad.get("/v1/jobs", namespace=space)) == ("gone", [])


@pytest.mark.ci
def test_a_page_is_fetched_and_a_time_out_lists_the_allocations(nomad_cluster: Cluster) -> None:
    def run() -> None:
        with probe_job(nomad_cluster, "http", provider="nomad") as job:
            [allocation] = wait_until("an allocation", job.running, within=SECONDS)
            assert MESSAGE in wait_until("its page", allocation.fetch, within=SECONDS)
            assert allocation.port() == allocation.port("http") > 1024
            wait_until("a file", lambda: allocation.read("local/never"), within=0.5)

    with pytest.raises(WaitTimeout, match=r"waited for a file; last seen: cannot read probe/local/never") as late:
        run()
    listed = full_message(late.value).partition("the allocations of probe-http-")[2]
    assert re.search(r" on (nomad_)?clients-\d+ is running", listed)


@pytest.mark.ci
def test_a_slow_task_is_restarted_and_a_system_jobs_allocation_is_replaced(nomad_cluster: Cluster) -> None:
    """Nomad responds to a restart only after the task has exited, here later than the clients' time-out."""
    traps = "trap 'echo reloaded' HUP; trap 'test -e slow || exit' INT"
    script = f"{traps}; echo ready | tee -a local/starts; while :; do sleep 0.2; done"
    text = hcl(f'command = "/bin/sh"\nargs = ["-c", "{script}"]', job='type = "system"', task='kill_timeout = "11s"')
    with nomad_cluster.submitted(text, may_crash=True) as job:
        allocation = wait_until("an allocation", job.running, within=SECONDS)[0]
        wait_until("its traps", allocation.logs, within=SECONDS)
        with pytest.raises(UsageError, match="found 'HUB'; did you mean SIGHUP"):
            allocation.signal("HUB")
        allocation.signal("HUP")
        wait_until("a reload", lambda: "reloaded" in allocation.logs(), within=SECONDS)
        allocation.run("touch slow")
        allocation.restart()
        assert allocation.restarts == 1

        # Not in its logs, which can miss the output of a task that restarts right after it was killed.
        wait_until("its start", lambda: allocation.read("local/starts").count("ready") == 2, within=SECONDS)
        allocation.run("rm slow")
        allocation.stop()
        nomad_cluster.require(AllocationsRunning(job), within=SECONDS)
        on_its_client = [one.id for one in job.running() if one["NodeID"] == allocation["NodeID"]]
        assert on_its_client not in ([], [allocation.id])


@pytest.mark.ci
def test_a_missing_program_is_named_and_does_not_hang_the_task(nomad_cluster: Cluster) -> None:
    text = hcl(task='env = { "with-dash" = "kept" }').replace("raw_exec", "exec").replace("memory = 16", "memory = 64")
    with nomad_cluster.submitted(text, may_crash=True) as job:
        [allocation] = wait_until("an allocation", job.running, within=SECONDS)
        for program in ("/bin/no-such", "no-such"):
            with pytest.raises(CommandFailed, match=f"status 127: .*{program}: not found"):
                allocation.run([program])
        assert "with-dash=kept" in allocation.run(["env"]).stdout


@pytest.mark.ci
def test_a_deployment_that_cannot_be_placed_fails_early(nomad_cluster: Cluster) -> None:
    with (
        nomad_cluster.submitted(
            hcl(group='constraint {\nattribute = "${attr.kernel.name}"\nvalue = "plan9"\n}')
        ) as job,
        pytest.raises(CheckFailed, match=r"(?s)cannot be placed: group 'one': .*plan9.*Waiting longer cannot help"),
    ):
        nomad_cluster.require(DeploymentSucceeds(job), within=SECONDS)


@pytest.mark.ci
def test_the_last_output_outlives_the_block_until_the_test_ends(nomad_cluster: Cluster) -> None:
    script = "trap 'echo goodbye; exit' INT TERM; echo hello; while :; do sleep 1 & wait $!; done"
    with nomad_cluster.submitted(hcl(f'command = "/bin/sh"\nargs = ["-c", "{script}"]'), may_crash=True) as job:
        wait_until("its greeting", lambda: "hello" in "".join(job.logs().values()), within=SECONDS)
    assert job in nomad_cluster._own_jobs.of_test()
    job.note_tasks(error := AssertionError())
    assert "| goodbye" in "\n".join(error.__notes__)
