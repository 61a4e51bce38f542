"""Two deployments of one configuration have the same record, whatever the cloud has chosen in each."""

import logging
import re
from dataclasses import replace
from pathlib import Path

from nomad_testkit.baseline.comparison import compare_views
from nomad_testkit.baseline.record import CLOUD, Record
from nomad_testkit.deployment.teardown import destroy
from nomad_testkit.ec2.aws_services import SERVICES
from nomad_testkit.provision.base import Request
from nomad_testkit.provision.terraform.deploy import running_again
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.provisioner import ENDS_WITH_ITS_CLOUD, Terraform
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.runs.run import Run
from nomad_testkit.scenarios.views import views_without_hosts
from nomad_testkit.settings import Settings
from nomad_testkit.settings.root_lines import REMOTE_STATE
from nomad_testkit.targets import open_target
from nomad_testkit.wait import Deadline

log = logging.getLogger(__name__)

FOLDER = Path(__file__).parent / "every_service"
WITHOUT_RESOURCES = {"sts", "ec2-instance-connect", "tagging"}


def deployed(settings: Settings, *, is_second: bool) -> tuple[Record, list[str]]:
    """Deploy it in a new embedded EC2, as a night does, and return its record and its ARNs."""
    with open_target(settings, progress=log.info) as target:
        if is_second:  # an embedded EC2 gives out its addresses in order, and AWS does not
            target.client("ec2").allocate_address()
        run = Run.new()
        run.note({"target": dict(target.describe()), ENDS_WITH_ITS_CLOUD: True})
        try:
            example = TerraformExample.of(FOLDER)
            Terraform(run, target).create(Request(settings, Deadline.after(1800), log.info, log.info, example))
            record = Record({}, views=views_without_hosts(run, target, {}))
            workspace = Workspace.load(run.folder)
            assert workspace is not None
            with running_again(workspace, run.run_id, target, {}) as runner:
                return record, [str(one.values.get("arn")) for one in workspace.state(runner).resources]
        finally:
            destroy(run, target=target, progress=log.info)


def test_every_service_is_deployed_twice_without_a_difference(nomad_settings: Settings, tofu: Path) -> None:
    settings = replace(nomad_settings, terraform=tofu, remote_states=(REMOTE_STATE("lower lower", FOLDER),))
    (old, arns), (new, _) = deployed(settings, is_second=False), deployed(settings, is_second=True)
    found = compare_views(old, new)
    assert (list(map(str, found.differences)), found.not_compared) == ([], [])

    used = {name for arn in arns for name in re.findall(r"^arn:aws:([\w-]+)", arn)} | {"monitoring"}
    assert SERVICES.keys() - WITHOUT_RESOURCES <= used, "add the new service to the configuration"
    (host,) = new.views[CLOUD].values()
    assert "<IPv6 network of aws_vpc.a>+0:0:0:1::/64" in host.sections["ingress"]
    for text in (
        "hostedzone/<name of aws_route53_zone.a>",
        "123456789012:key/<id of aws_kms_key.a[0]>",
        "key/11111111-2222-",
    ):
        assert text in str(host.sections["role"])
