"""Nomad's host volumes on a volume of the instance."""

import shutil
from dataclasses import replace
from pathlib import Path

from support.eventually import SECONDS

from nomad_testkit import Example
from nomad_testkit.checks import BatchCompleted
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.settings import Settings
from nomad_testkit.targets import Target

DEVICE = 'ebs_block_devices = [{ device_name = "/dev/sdf", volume_size = 2 }]\n'
CONFIGURED = """
chown nobody /dev/sdf/
cat > /opt/nomad/config/volumes.hcl <<END
client {
  host_volume "data" {
    path = "$(realpath /dev/sdf)"
  }
}
END
"""
JOB = """
job "writer" {
  type = "batch"

  group "one" {
    volume "data" {
      type   = "host"
      source = "data"
    }

    task "write" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo kept > /data/file"]
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
"""


def test_a_task_writes_to_it(nomad_settings: Settings, nomad_target: Target, tmp_path: Path) -> None:
    folder, job = tmp_path / "example", tmp_path / "writer.nomad.hcl"
    job.write_text(JOB)
    shutil.copytree(Example.load("nomad-consul-colocated-cluster").folder, folder)
    for name, line, more in (
        ("example.toml", "[groups.clients.inputs]\n", DEVICE),
        ("user-data-client.sh", "CHECKPOINT_DISABLE=1\n", CONFIGURED),
    ):
        text = (folder / name).read_text()
        (folder / name).write_text(text.replace(line, line + more, 1))
    settings = replace(nomad_settings, artifacts=tmp_path / "artifacts")
    example = Example.load(folder).replace(num_servers=1, num_clients=1)
    with deployed(settings, example, target=nomad_target, progress=print) as cluster, cluster.submitted(job) as writer:
        cluster.require(BatchCompleted(writer), within=SECONDS)
        (client,) = cluster.clients
        assert client.run("cat /volumes/sdf/file; df --output=target /dev/sdf/file | tail -1").stdout.split() == [
            "kept",
            "/volumes/sdf",
        ]
