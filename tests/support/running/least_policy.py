"""Have the kit call the embedded EC2 as a user who may do exactly what `nomad-testkit iam-policy` prints.

A plugin of pytest, which the checkout's conftest.py loads: every suite that deploys proves that the policy is enough.
Packer gets a user with the policy of `iam-policy --packer`.
Tests that do more than the kit itself, such as creating a role, use ``nomad_target.ec2.client``.
"""

import os
import threading
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from nomad_testkit.ec2.handle import EmbeddedEc2
    from nomad_testkit.targets import Target
    from nomad_testkit.targets.aws.policy import Besides


@pytest.fixture(scope="session")
def allowed() -> tuple[Besides, ...] | None:
    """What the policies allow besides a run's own calls; None for no restriction."""
    return ()


@pytest.fixture(scope="session")
def nomad_target(nomad_target: Target, allowed: tuple[Besides, ...] | None) -> Iterator[Target]:
    """The target of the session; if it is the embedded EC2, its clients have only the permissions of the policy."""
    if allowed is None:
        yield nomad_target
        return
    from nomad_testkit.ec2.access_key import AccessKey
    from nomad_testkit.ec2.handle import aws_client
    from nomad_testkit.targets.aws.policy import policy_file
    from nomad_testkit.targets.embedded.target import EmbeddedTarget

    making = threading.Lock()

    @cache
    def user(ec2: EmbeddedEc2, *policies: Path) -> AccessKey:
        iam, name = ec2.client("iam"), f"{policies[0].stem}-{os.getpid()}-{id(ec2)}"
        iam.create_user(UserName=name)
        for policy in policies:
            iam.put_user_policy(UserName=name, PolicyName=policy.stem, PolicyDocument=policy.read_text())
        key = iam.create_access_key(UserName=name)["AccessKey"]
        return AccessKey(key["AccessKeyId"], key["SecretAccessKey"])

    @cache
    def restricted(ec2: EmbeddedEc2, service: str) -> Any:
        credentials = user(ec2, policy_file(), *map(policy_file, allowed))
        return aws_client(service, endpoint_url=ec2.endpoint_url, region=ec2.region, credentials=credentials)

    def client(self: EmbeddedTarget, service: str) -> Any:
        with making:
            return restricted(self.ec2, service)

    def credentials(self: EmbeddedTarget) -> Mapping[str, str]:
        with making:
            return user(self.ec2, policy_file("packer")).environment()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EmbeddedTarget, "client", client)
        if "terraform" not in allowed:  # its configurations are the user's, and so are their permissions
            patch.setattr(EmbeddedTarget, "credentials", property(credentials))
        yield nomad_target
