"""An embedded EC2 in place of an account, and a repository for a short night on it."""

from collections.abc import Iterator

import pytest

from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.settings import Settings
from nomad_testkit.targets.aws.policy import policy_file
from nomad_testkit.targets.embedded import image_builder

TEMPLATE = """
source "amazon-ebs" "node" {
  region                  = "us-east-1"
  source_ami              = "SOURCE"
  instance_type           = "t3.micro"
  ami_name                = "node"
  ssh_username            = "admin"
  skip_region_validation  = true
  skip_metadata_api_check = true
}

build {
  sources = ["source.amazon-ebs.node"]
  provisioner "shell" {
    script = "install.sh"
  }
}
"""


ONLY_ONE_TEST = """
def pytest_collection_modifyitems(items):
    for item in (item for item in items if "credential_is_left" not in item.name):
        item.add_marker("skip")
"""


@pytest.fixture
def account(nomad_settings: Settings, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[EmbeddedEc2, str]]:
    """A cloud and its AMI with the agents; the environment has the key of a user with the bundled policies."""
    base = image_builder.base(Cache(), print)
    agents = get_agents(nomad_settings, progress=print)
    own = image_builder.agents_image(Cache(), base, agents, region="us-east-1", progress=print)
    with EmbeddedEc2.start(region="us-east-1", images=[own, base]) as cloud:
        iam = cloud.client("iam")
        iam.create_user(UserName="nightly")
        # One user stands in for both roles; tests/unit/cli/test_cli_promote.py keeps them apart.
        for policy in (policy_file(), policy_file("packer"), policy_file("promote")):
            iam.put_user_policy(UserName="nightly", PolicyName=policy.stem, PolicyDocument=policy.read_text())
        key = iam.create_access_key(UserName="nightly")["AccessKey"]
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", key["AccessKeyId"])
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", key["SecretAccessKey"])
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"):
            monkeypatch.setenv(name, "/dev/null")
        yield cloud, own.image_id
