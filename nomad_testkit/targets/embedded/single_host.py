"""One host of its own cloud, without a cluster, for building an image."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.ssh import SshConnection
from nomad_testkit.ssh.keys import write_key_pair
from nomad_testkit.targets.embedded.diagnosis import require_reachable
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

SSH_USER = "admin"
_SECONDS = 300.0  # for each step: an emulated machine may need minutes, and a host that fails ends the wait at once


@dataclass(frozen=True, slots=True)
class SingleHost:
    """A running host, whose user data has ended."""

    cloud: EmbeddedEc2
    instance_id: str
    ssh: SshConnection


@contextmanager
def single_host(image: LocalImage, *, region: str) -> Iterator[SingleHost]:
    """Boot one host from a bundled image; it ends with the block, and with this process, however that ends.

    Raise Ec2Error if the cloud does not start, BrokenError with the reason if the host ends, and HostError or
    WaitTimeout if it does not come up.
    """
    name = "single-host"
    # As a placeholder, an image of any architecture fits the default instance type.
    with EmbeddedEc2.start(region=region, images=[replace(image, placeholder=True, bundled=True)]) as cloud:
        require_reachable(cloud)
        ec2 = cloud.client("ec2")
        key_path = cloud.state_dir / "id_ed25519"  # goes with the cloud
        ec2.import_key_pair(KeyName=name, PublicKeyMaterial=write_key_pair(key_path).encode())
        group = ec2.create_security_group(GroupName=name, Description="SSH from this machine")["GroupId"]
        ssh_only = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22}
        ec2.authorize_security_group_ingress(
            GroupId=group, IpPermissions=[{**ssh_only, "IpRanges": [{"CidrIp": f"{cloud.machine_address}/32"}]}]
        )
        started = ec2.run_instances(
            ImageId=image.image_id, MinCount=1, MaxCount=1, KeyName=name, SecurityGroupIds=[group]
        )
        instance_id = started["Instances"][0]["InstanceId"]
        facts = await_state(ec2, instance_id, "running")
        address = cloud.public_address(facts["PrivateIpAddress"])
        with SshConnection.connect(address, SSH_USER, key_path, deadline=Deadline.after(_SECONDS)) as ssh:
            # cloud-init sets up sudo.
            ssh.run("cloud-init status --wait", timeout=_SECONDS, check=False)
            yield SingleHost(cloud, instance_id, ssh)


def await_state(ec2: Any, name: str, wanted: str) -> dict[str, Any]:
    """Wait until an instance or an image has a state, and return its facts."""

    def probe() -> Ok[dict[str, Any]] | Pending | Broken:
        if name.startswith("ami-"):
            facts = ec2.describe_images(ImageIds=[name])["Images"][0]
            state = facts["State"]
        else:
            facts = ec2.describe_instances(InstanceIds=[name])["Reservations"][0]["Instances"][0]
            state = facts["State"]["Name"]
        if state == wanted:
            return Ok(facts)
        if state in ("terminated", "failed"):
            return Broken(facts.get("StateReason", {}).get("Message", f"it is {state}"))
        return Pending(f"it is {state}")

    return wait_until(f"{name} to be {wanted}", probe, deadline=Deadline.after(_SECONDS))
