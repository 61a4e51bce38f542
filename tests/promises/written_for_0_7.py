"""A right test of a restart policy, with only the names of release 0.7."""

from nomad_testkit import Cluster, wait_until
from nomad_testkit.checks import AllocationsRunning

JOB = """job "app" {
  group "app" {
    restart {
      attempts = 3
      delay    = "1s"
    }
    task "app" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "test -e /local/tried && exec sleep 999; touch /local/tried; exit 1"]
      }
    }
  }
}"""


def test_it_recovers(nomad_cluster: Cluster) -> None:
    with nomad_cluster.submitted(JOB) as app:

        def restarts() -> int:
            return sum((one["TaskStates"] or {}).get("app", {}).get("Restarts", 0) for one in app.allocations())

        wait_until("its restart", restarts, within=300)
        nomad_cluster.require(AllocationsRunning(app), within=300)
