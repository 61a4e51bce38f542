"""Jobs read from a real Vault with their workload identity, and nothing of it stays."""

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from support.eventually import eventually
from support.labs.container_images import busybox_archive
from support.labs.pytest_runs import alive, descendants

from nomad_testkit import Cluster, Job
from nomad_testkit.checks import BatchCompleted
from nomad_testkit.errors import AgentApiError, CheckFailed, WaitTimeout
from nomad_testkit.faults.recovery import recover
from nomad_testkit.operations import require_healthy
from nomad_testkit.operations.vault import Vault
from nomad_testkit.targets.embedded.registry import Registry

JOB = """
variable "path" { type = string }
variable "word" { type = string }

job "shop" {
  type = "batch"
  group "g" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "t" {
      driver = "docker"
      vault {}
      config {
        image = "busybox:1"
        args  = ["sh", "-c", "test x$WORD = x${var.word}"]
      }
      template {
        data        = "WORD={{ with secret \\"${var.path}\\" }}{{ .Data.data.word }}{{ end }}"
        destination = "secrets/env"
        env         = true
      }
    }
  }
}
"""
HOLDER = """
import sys
from nomad_testkit.cli.lookup import chosen_run, opened_cluster
from nomad_testkit.operations.vault import dev_vault

with opened_cluster(chosen_run(sys.argv[1])) as cluster, dev_vault(cluster):
    print("ready", flush=True)
    sys.stdin.read()
"""


def configured(cluster: Cluster) -> list[bool]:
    """Return, for each running agent, whether it is configured for Vault."""

    def answers() -> list[bool]:
        with suppress(AgentApiError):  # an agent that was just restarted
            return [bool(host.nomad.get("/v1/agent/self")["config"]["Vaults"][0]["Enabled"]) for host in cluster.hosts]
        return []

    return eventually("all agents to answer", answers)


def failure(cluster: Cluster, job: Job) -> str:
    with pytest.raises((CheckFailed, WaitTimeout)) as raised:
        cluster.require(BatchCompleted(job), within=1)
    return str(raised.value)


@pytest.fixture
def restored(nomad_cluster: Cluster) -> Iterator[None]:
    yield
    assert not any(configured(nomad_cluster))
    require_healthy(nomad_cluster)


def test_job_reads_only_what_it_may(
    restored: None, nomad_cluster: Cluster, nomad_registry: Registry, nomad_vault: Vault, tmp_path: Path
) -> None:
    def read(path: str, word: str) -> None:
        with nomad_cluster.submitted(JOB, keep_id=True, path=path, word=word) as job:
            nomad_cluster.require(BatchCompleted(job), within=240)

    nomad_registry.load(busybox_archive(tmp_path, "busybox:1"))
    nomad_vault.write("kv/data/default/shop/config", word="pineapple")
    nomad_vault.write("secret/data/default/bank/config", word="mango")
    read("kv/data/default/shop/config", "pineapple")
    with nomad_cluster.submitted(JOB, keep_id=True, path="secret/data/default/bank/config", word="mango") as job:
        denied = re.compile(r"secret/data/default/bank/config.*403.*permission denied")
        eventually("the verdict to show the denial", lambda: failure(nomad_cluster, job), denied.search)
    nomad_vault.allow("secret/data/default/bank/*")
    read("secret/data/default/bank/config", "mango")


@pytest.mark.usefixtures("restored")
def test_nothing_stays_after_sigkill(nomad_cluster: Cluster) -> None:
    command = [sys.executable, "-c", HOLDER, nomad_cluster.run_id]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        try:
            assert holder.stdout is not None
            assert holder.stdout.readline() == "ready\n"
            _, vault = descendants(holder.pid)
            assert all(configured(nomad_cluster))
            variables = dict(one.partition("=")[::2] for one in Path(f"/proc/{vault}/environ").read_text().split("\0"))
            in_command = variables["VAULT_DEV_ROOT_TOKEN_ID"] in Path(f"/proc/{vault}/cmdline").read_text()
            assert not in_command
        finally:
            holder.kill()
    eventually("Vault to exit", lambda: not alive(vault))
    assert {fault.state for fault in recover(nomad_cluster)} == {"undone"}
    require_healthy(nomad_cluster)
