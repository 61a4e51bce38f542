"""An instance of the embedded EC2, as a test uses it."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ssh import COMMAND_TIMEOUT, SshConnection
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until
from support.eventually import SECONDS, eventually

METADATA = "http://169.254.169.254"


class Box:
    """An instance under test."""

    def __init__(self, cloud: EmbeddedEc2, instance_id: str, key_path: Path) -> None:
        self.cloud, self.instance_id = cloud, instance_id
        self.api = cloud.client("ec2")
        self.private_ip = str(self.describe()["PrivateIpAddress"])
        self.address = cloud.public_address(self.private_ip)
        self.ssh = SshConnection(self.address, "admin", key_path)

    def describe(self) -> dict[str, Any]:
        """Return its facts from DescribeInstances."""
        found: dict[str, Any] = self.api.describe_instances(InstanceIds=[self.instance_id])["Reservations"][0][
            "Instances"
        ][0]
        return found

    @property
    def state(self) -> str:
        """Its current state."""
        return str(self.describe()["State"]["Name"])

    def await_state(self, wanted: str) -> None:
        """Wait until it is in a state."""
        eventually(f"state {wanted}", lambda: self.state, wanted.__eq__, where=self.instance_id)

    def await_image(self, image_id: str) -> dict[str, Any]:
        """Wait until an image is available."""
        return eventually(
            "the image",
            lambda: dict(self.api.describe_images(ImageIds=[image_id])["Images"][0]),
            lambda image: image["State"] == "available",
        )

    def await_status_ok(self) -> None:
        """Wait until its status checks are ok, which means that sshd answers."""

        def probe() -> Ok[None] | Pending | Broken:
            found = self.api.describe_instance_status(InstanceIds=[self.instance_id], IncludeAllInstances=True)
            status = found["InstanceStatuses"][0]
            if status["InstanceState"]["Name"] not in ("pending", "running"):
                return Broken(str(self.describe().get("StateReason")))
            seen = f"{status['InstanceStatus']['Status']}, {status['SystemStatus']['Status']}"
            return Ok(None) if seen == "ok, ok" else Pending(seen)

        wait_until("status checks ok", probe, deadline=Deadline.after(SECONDS), where=self.instance_id)

    def run(self, command: str, *, timeout: float = COMMAND_TIMEOUT) -> str:
        """Run a command as root, and return its output."""
        self.ssh.ensure(Deadline.after(SECONDS))
        return self.ssh.run(command, sudo=True, timeout=timeout).stdout

    def await_user_data(self) -> None:
        """Wait until cloud-init has finished."""
        self.run("cloud-init status --wait >/dev/null || true", timeout=SECONDS)


def metadata(box: Box, path: str) -> str:
    """Read from the metadata service on the host, with a token."""
    return box.run(
        f"token=$(curl -sfX PUT {METADATA}/latest/api/token -H 'X-aws-ec2-metadata-token-ttl-seconds: 60') && "
        f'curl -sf -H "X-aws-ec2-metadata-token: $token" {METADATA}/latest/{path}'
    )


class Launch:
    """Runs instances in a cloud, whose default security group then admits this machine.

    `usual` are parameters of RunInstances for all of them.
    """

    def __init__(self, cloud: EmbeddedEc2, folder: Path, **usual: Any) -> None:
        self.cloud, self.api, self.key_path = cloud, cloud.client("ec2"), folder / "id"
        self.key_path.write_text(self.api.create_key_pair(KeyName="tests", KeyType="ed25519")["KeyMaterial"])
        self.usual = {"InstanceType": "t3.micro", "KeyName": "tests", "MinCount": 1, "MaxCount": 1, **usual}
        everything = {"IpProtocol": "-1", "IpRanges": [{"CidrIp": f"{cloud.machine_address}/32"}]}
        self.api.authorize_security_group_ingress(GroupName="default", IpPermissions=[everything])

    @contextmanager
    def __call__(self, **parameters: Any) -> Iterator[Box]:
        """Run an instance with more parameters of RunInstances, and terminate it."""
        started = self.api.run_instances(**{**self.usual, **parameters})["Instances"][0]
        box = Box(self.cloud, started["InstanceId"], self.key_path)
        try:
            yield box
        finally:
            box.ssh.close()
            self.api.terminate_instances(InstanceIds=[box.instance_id], SkipOsShutdown=True)
            box.await_state("terminated")
