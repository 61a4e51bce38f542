"""Installing a server's package starts nothing, on a host whose systemd would start it."""

import tarfile
from pathlib import Path

from support.eventually import SECONDS
from support.labs.ec2_box import Launch

import nomad_testkit
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage

SERVERS = "docker-registry haproxy"


def test_servers_neither_start_nor_are_enabled(debian: LocalImage, tmp_path: Path) -> None:
    with tarfile.open(tmp_path / "kit.tar", "w") as archive:
        archive.add(Path(nomad_testkit.__file__).parent, "nomad_testkit")
    with (
        EmbeddedEc2.start(region="us-east-1", images=[debian], egress=True) as cloud,
        Launch(cloud, tmp_path, ImageId=debian.image_id)() as box,
    ):
        box.await_user_data()
        box.ssh.put(tmp_path / "kit.tar", "kit.tar")
        box.run("test ! -e /usr/sbin/policy-rc.d && tar -xf kit.tar")
        box.run(f"python3 -m nomad_testkit.setup --install {SERVERS}", timeout=SECONDS)
        for name in SERVERS.split():
            facts = box.run(f"systemctl show -p UnitFileState -p ExecMainStartTimestampMonotonic {name}")
            assert set(facts.split()) == {"UnitFileState=disabled", "ExecMainStartTimestampMonotonic=0"}, name
