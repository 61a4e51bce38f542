"""An elastic address leads to the host that it is associated with, also after a stop, and to no other."""

from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from support.eventually import SECONDS
from support.labs.ec2_box import Launch, metadata

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.errors import HostError
from nomad_testkit.ssh import SshConnection
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until


def name_at(address: str, key: Path) -> str:
    """Return the name of the host that answers at an address; empty if none does."""
    with SshConnection(address, "admin", key) as connection:
        try:
            connection.ensure(Deadline.after(2))
        except HostError:
            return ""
        return connection.run("hostname").stdout.strip()


def test_it_moves_between_hosts(cloud: EmbeddedEc2, launch: Launch) -> None:
    api = cloud.client("ec2")
    elastic = api.allocate_address()
    public, allocation = elastic["PublicIp"], elastic["AllocationId"]

    def leads_to(host: str) -> None:
        def probe() -> Ok[None] | Pending:
            seen = name_at(public, launch.key_path)
            return Ok(None) if seen == host else Pending(f"{seen or 'nobody'} answers")

        wait_until(f"{public} to lead to {host or 'nobody'}", probe, deadline=Deadline.after(SECONDS))

    with launch() as first, launch() as second:
        for box in (first, second):
            api.associate_address(AllocationId=allocation, InstanceId=box.instance_id)
            leads_to(box.run("hostname").strip())
            assert box.describe()["PublicIpAddress"] == metadata(box, "meta-data/public-ipv4") == public
            assert box.run(f"getent hosts {metadata(box, 'meta-data/public-hostname')}").split()[0] == box.private_ip
        assert first.describe()["PublicIpAddress"] == first.address

        api.stop_instances(InstanceIds=[second.instance_id])
        second.await_state("stopped")
        assert second.describe()["PublicIpAddress"] == public
        api.start_instances(InstanceIds=[second.instance_id])
        leads_to(second.describe()["PrivateDnsName"].split(".")[0])
        with pytest.raises(ClientError, match="InUse"):
            api.release_address(AllocationId=allocation)
        api.disassociate_address(PublicIp=public)
        leads_to("")
        assert second.describe()["PublicIpAddress"] == second.address
        api.associate_address(AllocationId=allocation, InstanceId=second.instance_id)
    api.release_address(AllocationId=allocation)  # the end of the instance has freed it
