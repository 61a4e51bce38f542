"""With provisioning egress, builds and user data reach the internet, and Nomad's jobs never do."""

from collections.abc import Iterator
from typing import Any

import pytest
from support.eventually import eventually
from support.fakes.closed_internet import SITE, closed_internet
from support.labs.ec2_box import Launch

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.ec2.machines.spec import ONLY_PROVISIONING
from nomad_testkit.ec2.stand_in import command_client
from nomad_testkit.targets.embedded.target import SCHEDULER

pytestmark = pytest.mark.ci

UNRESOLVED, UNREACHABLE = "6", "7"
# As in a rollout, the job runs while the user data does. It even descends from it, and one of its calls is an orphan.
USER_DATA = f"""\
#!/bin/sh -e
curl -fsS http://packages.example.net/before-nomad
systemd-run --wait curl -fsS http://{SITE}/of-a-unit
cat > /root/calls.sh <<'END'
while :; do
  (setsid curl -s --max-time 4 http://{SITE}/job-orphan &)
  curl -s --max-time 4 http://awscli.amazonaws.com/job-download
  curl -s --max-time 4 http://{SITE}/job
  echo $? >> /root/statuses
  sleep 0.2
done
END
cat > /root/calls.nomad.hcl <<'END'
job "calls" {{
  type = "system"
  group "calls" {{
    task "calls" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["/root/calls.sh"]
      }}
    }}
  }}
}}
END
nomad agent -dev > /root/nomad.log 2>&1 &
until nomad job run -detach /root/calls.nomad.hcl; do sleep 0.5; done
until [ -s /root/statuses ]; do sleep 0.2; done
curl -fsS http://packages.example.net/beside-the-job
curl -fsS http://awscli.amazonaws.com/public-download
mkdir -p /var/lib/cloud/scripts/per-boot
printf '#!/bin/sh\\ncurl -fsS http://packages.example.net/next-boot\\n' > /var/lib/cloud/scripts/per-boot/download
chmod +x /var/lib/cloud/scripts/per-boot/download
"""
Lab = tuple[Launch, list[str]]


@pytest.fixture(scope="module")
def lab(own_image: LocalImage, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with (
        closed_internet() as paths,
        EmbeddedEc2.start(
            region="us-east-1", images=[own_image], provisioning_egress=True, scheduler=SCHEDULER
        ) as cloud,
    ):
        yield Launch(cloud, tmp_path_factory.mktemp("key"), ImageId=own_image.image_id), paths


def test_user_data_downloads_and_a_job_beside_it_cannot(lab: Lab) -> None:
    launch, paths = lab
    paths.clear()
    with launch(UserData=USER_DATA) as box:
        box.await_user_data()
        of_user_data = ["/before-nomad", "/of-a-unit", "/beside-the-job", "/public-download"]
        assert paths == of_user_data, box.run("tail /var/log/cloud-init-output.log")

        eventually("the job to fail at once", lambda: box.run("tail -n 1 /root/statuses").strip(), UNREACHABLE.__eq__)
        assert box.run("curl -s http://packages.example.net/late; echo $?").strip() == UNRESOLVED
        console = box.api.get_console_output(InstanceId=box.instance_id, Latest=True)["Output"]
        assert f"packages.example.net does not resolve: {ONLY_PROVISIONING}" in console

        box.run("kill -KILL $(pidof nomad); : > /root/statuses")  # the task outlives them
        eventually("further calls", lambda: box.run("cat /root/statuses").split(), lambda found: len(found) > 5)
        box.api.reboot_instances(InstanceIds=[box.instance_id])
        eventually("the next boot's download", lambda: paths, lambda found: "/next-boot" in found)
        assert paths == [*of_user_data, "/next-boot"]


def test_a_build_downloads_although_it_has_started_nomad(lab: Lab) -> None:
    launch, _ = lab
    client = command_client("0123456789abcdef")
    launch.cloud.held_requests(client, 0, is_build=True)

    def as_packer(request: Any, **_: object) -> None:
        request.headers["User-Agent"] = f"packer exec-env/{client}"

    launch.api.meta.events.register("before-send.ec2.RunInstances", as_packer)
    with launch() as box:
        launch.api.meta.events.unregister("before-send.ec2.RunInstances", as_packer)
        box.await_user_data()
        box.run("systemd-run nomad agent -dev; until nomad node status; do sleep 0.5; done")
        assert box.run("curl -fsS http://packages.example.net/build") == "served\n"
