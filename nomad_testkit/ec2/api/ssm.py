"""moto's Systems Manager with commands that run, and parameters of the cloud's latest public AMIs, such as Debian's.

It is imported at the first request, because most clouds never need it.
"""

import re
import shlex
import threading
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any

import moto.ssm.models as ssm_models
from moto.core.responses import ActionResult
from moto.ec2.models import ec2_backends
from moto.ssm.exceptions import SSMException
from moto.ssm.models import Command, Parameter, ParameterDict, ssm_backends
from moto.ssm.responses import SimpleSystemManagerResponse

from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.ec2.api.image_stand_in import StandIns
from nomad_testkit.errors import TestkitError
from nomad_testkit.ssh import CommandResult

_DOCUMENT = "AWS-RunShellScript"
_LONGEST_OUTPUT = 24_000  # characters
_PREFIX = "/aws/service/"
_AMI = re.compile(
    rf"{_PREFIX}(ami-[\w-]+-latest/.+|(debian|suse|freebsd)/.+/.+|.+/(ami-id|image_id)|marketplace/.+/.+)"
)
"""The public parameters whose values are ids of AMIs."""
_NAMES = (
    (r"debian-(\d+)-(amd64|arm64)\b.*", r"debian/release/\1/latest/\2"),
    *(
        (
            r"(?:ubuntu/images/.*/)?ubuntu-(?P<code>\w+)-(?P<number>[\d.]+)-(?P<arch>amd64|arm64)-server\b.*",
            rf"canonical/ubuntu/server/\g<{release}>/stable/current/\g<arch>/hvm/ebs-{volume}/ami-id",
        )
        for release in ("code", "number")
        for volume in ("gp2", "gp3")
    ),
    (r"al2023-ami-2023\..*-(x86_64|arm64)", r"ami-amazon-linux-latest/al2023-ami-kernel-default-\1"),
    (r"amzn2-ami-hvm-.*-(x86_64|arm64)-gp2", r"ami-amazon-linux-latest/amzn2-ami-hvm-\1-gp2"),
)
"""The names that distributors give their AMIs, and the parameter that leads to the latest one."""


def public_parameters(images: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Map parameters to AMIs, given as names and ids, the latest one last.

    >>> public_parameters([("debian-12-amd64-20240701-1795", "ami-1")])
    {'/aws/service/debian/release/12/latest/amd64': 'ami-1'}
    """
    return {
        _PREFIX + match.expand(parameter): image_id
        for name, image_id in images
        for pattern, parameter in _NAMES
        if (match := re.fullmatch(pattern, name))
    }


class CloudParameters(ParameterDict):
    """moto's parameters with the cloud's public AMIs; moto's own AMIs do not exist here."""

    def __init__(self, account_id: str, region_name: str) -> None:
        super().__init__(account_id, region_name)
        self._public: dict[str, str] = {}

    def _check_loading_status(self, key: str) -> None:
        if not str(key or "").startswith(_PREFIX):
            return
        ec2: Any = ec2_backends[self.account_id][self.region_name]
        public = [image for image in ec2.amis.values() if image.owner_id != self.account_id]
        public = [image for image in public if image.id not in ec2.unlisted]
        parameters = public_parameters((str(image.name), image.id) for image in public)
        if parameters == self._public:  # moto also calls this while it iterates over the parameters
            return
        for name in self._public:
            del self[name]
        self._public = parameters
        for name, image_id in parameters.items():
            self[name] = [self._of_image(name, image_id)]

    def __contains__(self, name: Any) -> bool:
        if _AMI.fullmatch(name or ""):
            return self._image(name) is not None
        return super().__contains__(name) or self._mapped(name) is not None

    def __getitem__(self, name: str) -> Any:
        image_id = self._image(name) if _AMI.fullmatch(name) else self._mapped(name)
        return [self._of_image(name, image_id)] if image_id else super().__getitem__(name)

    def _mapped(self, name: str | None) -> str | None:
        """Return the AMI that nomad_sources gives the current request for a parameter that the account lacks."""
        if not name or name.startswith(_PREFIX) or super().__contains__(name):
            return None
        ec2: Any = ec2_backends[self.account_id][self.region_name]
        # A plain mock of the same process gets this class too.
        return ec2.own_parameter(name) if isinstance(ec2, StandIns) else None

    def _image(self, name: str) -> str | None:
        """Return the AMI of a public parameter for the current request; other runs and builds get other images."""
        self._check_loading_status(name)
        ec2: Any = ec2_backends[self.account_id][self.region_name]
        lookup, listed = Lookup(parameter=name), self._public.get(name, "")
        if listed and listed not in ec2.imitations:
            return listed
        image = ec2.answer(lookup) or ec2.in_place_of(lookup, listed)
        return str(image.id) if image else None

    def _of_image(self, name: str, image_id: str) -> Parameter:
        return Parameter(
            account_id=self.account_id,
            name=name,
            value=image_id,
            parameter_type="String",
            description=None,
            allowed_pattern=None,
            keyid=None,
            last_modified_date=datetime.now(UTC),
            version=1,
            data_type="aws:ec2:image",
        )


class CloudCommand(Command):
    """A command that really runs on its instances, each in a thread; moto reports success without running it."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        if kwargs.get("document_name") != _DOCUMENT:
            raise SSMException("InvalidDocument", f"This cloud has only the document {_DOCUMENT}")
        super().__init__(*args, **kwargs)
        if not self.instance_ids:
            raise SSMException("InvalidInstanceId", "No instance matches the targets")
        self.status = self.status_details = "InProgress"
        self.completed_count = 0
        given = self.parameters
        folder = shlex.quote((given.get("workingDirectory") or ["/"])[0])
        script = "\n".join([f"cd {folder} || exit", *given.get("commands", ())])
        timeout = float((given.get("executionTimeout") or ["3600"])[0])
        for invocation in self.invocations:
            arguments = (invocation, script, timeout)
            threading.Thread(target=self._run, args=arguments, name=f"command {self.command_id}", daemon=True).start()

    @property
    def _ec2(self) -> Any:
        return ec2_backends[self.account_id][self.backend_region]

    def _get_instance_ids_from_targets(self) -> list[str]:
        ids = {instance.id for instance in self._ec2.all_running_instances()}
        if strange := [name for name in self.instance_ids if name not in ids]:
            raise SSMException("InvalidInstanceId", f"Instances {', '.join(strange)} are not in a valid state")
        chosen: set[str] = set()
        for target in self.targets:
            key, values = target["Key"], target["Values"]
            name = "instance-id" if key == "InstanceIds" else key
            matching = self._ec2.all_reservations(filters={"instance-state-name": ["running"], name: values})
            chosen |= {instance.id for each in matching for instance in each.instances}
        return sorted(chosen)

    def invocation_response(self, instance_id: str, plugin_name: str) -> dict[str, Any]:
        begun: dict[str, Any] = super().invocation_response(instance_id, plugin_name)
        return {**begun, "Status": "InProgress", "StatusDetails": "InProgress", "ResponseCode": -1}

    def _run(self, invocation: dict[str, Any], script: str, timeout: float) -> None:
        hardware = self._ec2.hardware
        try:
            done = hardware.machines.run(invocation["InstanceId"], script, timeout=timeout)
        except TestkitError as error:
            done = CommandResult(-1, "", str(error))
        status = "Failed" if done.status else "Success"
        with hardware.lock:
            invocation.update(
                Status=status,
                StatusDetails=status,
                ResponseCode=done.status,
                StandardOutputContent=done.stdout[:_LONGEST_OUTPUT],
                StandardErrorContent=done.stderr[:_LONGEST_OUTPUT],
                ExecutionEndDateTime=datetime.now(UTC).isoformat(),
            )
            self.completed_count += 1
            self.error_count += status == "Failed"
            if self.completed_count == len(self.invocations):
                self.status = self.status_details = "Failed" if self.error_count else "Success"


def _describe_instance_information(response: Any) -> ActionResult:
    """Answer DescribeInstanceInformation: commands run on every instance that runs."""
    ec2: Any = ec2_backends[response.current_account][response.region]
    instances = [
        {
            "InstanceId": instance.id,
            "PingStatus": "Online",
            "PlatformType": "Linux",
            "ResourceType": "EC2Instance",
            "IPAddress": instance.private_ip,
            "ComputerName": instance.private_dns_name,
        }
        for instance in ec2.all_running_instances()
    ]
    return ActionResult({"InstanceInformationList": instances})


def _list_command_invocations(response: Any) -> ActionResult:
    """Answer ListCommandInvocations."""
    named = response._get_param("InstanceId")
    commands = response.ssm_backend.list_commands(response._get_param("CommandId"), named)
    invocations = [run for command in commands for run in command.invocations if named in (None, run["InstanceId"])]
    return ActionResult({"CommandInvocations": invocations})


def parameter(account_id: str, region: str, name: str) -> str | None:
    """Return the value of a parameter; None if it does not exist."""
    found = ssm_backends[account_id][region].get_parameter(name)
    return None if found is None else str(found.value)


ssm_models.ParameterDict = CloudParameters
ssm_models.Command = CloudCommand
SimpleSystemManagerResponse.describe_instance_information = _describe_instance_information
SimpleSystemManagerResponse.list_command_invocations = _list_command_invocations
