"""The secret key of the embedded EC2 is private."""

import stat
import subprocess

from nomad_testkit.ec2.access_key import SECRET_KEY
from nomad_testkit.ec2.handle import EmbeddedEc2


def test_only_root_can_read_the_clouds_secret(cloud: EmbeddedEc2) -> None:
    path = cloud.state_dir / SECRET_KEY
    assert {stat.S_IMODE(one.stat().st_mode) for one in (path, cloud.state_dir / "cloud.log")} == {0o600}
    assert stat.S_IMODE(cloud.state_dir.stat().st_mode) == 0o700
    assert path.read_text() == cloud.credentials.secret_access_key
    assert cloud.credentials.secret_access_key not in cloud.log()
    commands = subprocess.run(["ps", "-eo", "args"], capture_output=True, text=True, check=True).stdout
    assert cloud.credentials.secret_access_key not in commands
