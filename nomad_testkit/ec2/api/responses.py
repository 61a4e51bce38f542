"""Requests to EC2 whose parameters moto ignores, or that it answers differently from AWS."""

import base64
import copy
import logging
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import Any

from botocore.parsers import create_parser
from moto.core.responses import ActionResult
from moto.core.types import Base64EncodedString
from moto.core.utils import camelcase_to_underscores, get_service_model, utcnow
from moto.ec2.exceptions import (
    EC2ClientError,
    FilterNotImplementedError,
    InvalidParameterCombination,
    MissingParameterError,
    OperationNotPermitted,
)
from moto.ec2.utils import filter_dict_attribute_mapping, parse_user_data

from nomad_testkit.ec2.api.errors import ApiError
from nomad_testkit.ec2.api.filters import by_address, matches
from nomad_testkit.ec2.api.fleets import FulfilledSpotRequest
from nomad_testkit.ec2.api.launch_checks import check_interfaces
from nomad_testkit.ec2.api.parts import Ec2Requests
from nomad_testkit.ec2.api.run_instances import check_user_data
from nomad_testkit.errors import TestkitError

log = logging.getLogger(__name__)

_QUICK = frozenset(filter_dict_attribute_mapping) - {"product-code"}


class CorrectedResponses(Ec2Requests):
    """moto's requests to EC2, corrected."""

    def call_action(self) -> Any:
        """Answer a repeated request with the same ClientToken as before, and do nothing."""
        token = self._get_param("ClientToken")
        if not token:
            return self._call_or_find_none()
        answered, request = self.ec2_backend.answered, repr(sorted(self._get_params().items()))
        key = (self._get_action(), token)
        if key in answered:
            self._authenticate_and_authorize_normal_action()
            before, answer = answered[key]
            if before != request:
                raise ApiError(
                    "ec2",
                    HTTPStatus.BAD_REQUEST,
                    "IdempotentParameterMismatch",
                    "Arguments on this idempotent request are inconsistent with arguments used in previous request(s).",
                )
            return answer
        answer = super().call_action()
        if int(answer[0]) == HTTPStatus.OK:
            answered[key] = request, answer
        return answer

    def _call_or_find_none(self) -> Any:
        """Describe no resources of a kind that moto lacks: nobody can have created any."""
        action = self._get_action()
        try:
            return super().call_action()
        except FilterNotImplementedError:
            method = camelcase_to_underscores(action)
            setattr(self, method, partial(self._described, getattr(self, method)))
            return super().call_action()
        except NotImplementedError:
            if not action.startswith("Describe") or hasattr(self, camelcase_to_underscores(action)):
                raise
        members = get_service_model("ec2").operation_model(action).output_shape.members
        return self.serialized(ActionResult({name: [] for name, shape in members.items() if shape.type_name == "list"}))

    def describe_instances(self) -> ActionResult:
        # moto knows few filters, but is quick: agents look for each other by tags all the time.
        ours = self._take_filters(_needs_description)
        answer = super().describe_instances()
        if not ours:
            return answer
        ids = {each["InstanceId"] for each in self._matching(answer, ours, "Reservations", "Instances")}
        reservations = []
        for reservation in map(copy.copy, answer.result["Reservations"]):
            reservation.instances = [each for each in reservation.instances if each.id in ids]
            reservations += [reservation] if reservation.instances else []
        return ActionResult({**answer.result, "Reservations": reservations})

    def describe_instance_status(self) -> ActionResult:
        return self._described(super().describe_instance_status)

    def describe_images(self) -> ActionResult:
        return self._described(super().describe_images)

    def _described(self, describe: Callable[[], ActionResult]) -> ActionResult:
        """Describe resources that match the request's filters, also those that moto lacks."""
        filters = self._take_filters(lambda *_: True)
        answer = describe()
        if not filters:
            return answer
        members = get_service_model("ec2").operation_model(self._get_action()).output_shape.members
        name = next(name for name, shape in members.items() if shape.type_name == "list")
        found = [one for one in answer.result[name] if self._matching(ActionResult({name: [one]}), filters, name)]
        return ActionResult({name: found})

    def _take_filters(self, ours: Callable[[str, list[str]], bool]) -> dict[str, list[str]]:
        """Remove and return the filters that moto does not get to see."""
        filters = self._filters_from_querystring()
        taken = {name: values for name, values in filters.items() if ours(name, values)}
        left = [{"Name": name, "Values": values} for name, values in filters.items() if name not in taken]
        self.params["Filters"] = left
        return taken

    def _matching(self, answer: ActionResult, filters: dict[str, list[str]], *path: str) -> list[dict[str, Any]]:
        """List the descriptions in an answer that match filters."""
        shape = get_service_model("ec2").operation_model(self._get_action()).output_shape
        content: Any = self.serialized(answer)[2]
        body = content.encode() if isinstance(content, str) else content
        descriptions = [create_parser("ec2").parse({"status_code": 200, "headers": {}, "body": body}, shape)]
        for name in path:
            shape = shape.members[name].member
            descriptions = [{**above, **each} for above in descriptions for each in above.get(name, ())]
        wanted = by_address(filters, self.ec2_backend.addresses)
        return [each for each in descriptions if matches(each, shape, wanted)]

    def run_instances(self) -> ActionResult:
        if self._get_param("NetworkInterfaces") and self._get_param("SubnetId"):
            raise InvalidParameterCombination(
                "Network interfaces and an instance-level subnet ID may not be specified on the same request"
            )
        self.ec2_backend.profile_of(self._get_param("IamInstanceProfile", {}))
        self.error_on_dryrun()
        tags, count = self._parse_tag_specification(), self._get_int_param("MaxCount") or 1
        reservation = self.ec2_backend.launch(self._get_params(), count, tags)
        for instance in (instance for instance in reservation.instances if instance.lifecycle == "spot"):
            request = FulfilledSpotRequest(instance, self._get_param("InstanceMarketOptions.SpotOptions", {}))
            self.ec2_backend.spot_instance_requests[request.id] = request
        return ActionResult(reservation)

    def request_spot_instances(self) -> ActionResult:
        # moto ignores the profile, and looks for the ids of security groups among their names.
        launch = self._get_param("LaunchSpecification", {})
        self.ec2_backend.profile_of(launch.get("IamInstanceProfile", {}))  # which must exist
        check_interfaces(launch)
        launch["SecurityGroups"] = [*launch.get("SecurityGroups", []), *launch.get("SecurityGroupIds", [])]
        self.ec2_backend.spot_launch = launch
        try:
            return super().request_spot_instances()
        finally:
            self.ec2_backend.spot_launch = {}

    def stop_instances(self) -> ActionResult:
        self.ec2_backend.cut_power = self._without_os_shutdown()
        return super().stop_instances()

    def terminate_instances(self) -> ActionResult:
        self.ec2_backend.cut_power = self._without_os_shutdown()
        return super().terminate_instances()

    def _without_os_shutdown(self) -> bool:
        return any(self._get_bool_param(name, False) for name in ("Force", "SkipOsShutdown"))

    def detach_volume(self) -> ActionResult:
        # InstanceId is optional on AWS, but not for moto.
        volume = self.ec2_backend.get_volume(self._get_param("VolumeId"))
        asked = self._get_param("InstanceId")
        if not asked and volume.attachment is None:
            raise EC2ClientError("IncorrectState", f"Volume '{volume.id}' is in the 'available' state.")
        instance_id = asked or volume.attachment.instance.id
        instance = self.ec2_backend.get_instance(instance_id)
        root = instance.block_device_mapping.get(instance.root_device_name)
        if root is not None and root.volume_id == volume.id and instance.state in ("pending", "running"):
            raise OperationNotPermitted(f"Unable to detach root volume '{volume.id}' from instance '{instance_id}'")
        self.params["InstanceId"] = instance_id
        return super().detach_volume()

    def associate_address(self) -> ActionResult:
        # Only `false` forbids it in a VPC.
        self.params["AllowReassociation"] = self._get_bool_param("AllowReassociation", True)
        return super().associate_address()

    def create_image(self) -> ActionResult:
        self.error_on_dryrun()
        image = self.ec2_backend.create_image(
            self._get_param("InstanceId"),
            self._get_param("Name"),
            self._get_param("Description", ""),
            tag_specifications=self._get_param("TagSpecifications", []),
            no_reboot=self._get_bool_param("NoReboot", False),
        )
        return ActionResult({"ImageId": image.id})

    def associate_iam_instance_profile(self) -> ActionResult:
        if self.ec2_backend.profile_of(self._get_param("IamInstanceProfile", {})) is None:
            raise MissingParameterError("IamInstanceProfile")  # which the service model does not require
        return super().associate_iam_instance_profile()

    def _call_with_icmp(self, call: Callable[[], ActionResult]) -> ActionResult:
        self.params["Icmp"] = self._get_param("IcmpTypeCode", {})  # where moto looks for type and code
        return call()

    def create_network_acl_entry(self) -> ActionResult:
        return self._call_with_icmp(super().create_network_acl_entry)

    def replace_network_acl_entry(self) -> ActionResult:
        return self._call_with_icmp(super().replace_network_acl_entry)

    def modify_security_group_rules(self) -> ActionResult:
        for rule in self._get_param("SecurityGroupRules", []):
            if "SecurityGroupRule" not in rule:
                raise MissingParameterError("SecurityGroupRule")
        return super().modify_security_group_rules()

    def create_launch_template_version(self) -> ActionResult:
        if not self._get_param("LaunchTemplateId") and not self._get_param("LaunchTemplateName"):
            raise MissingParameterError("LaunchTemplateId or LaunchTemplateName")
        data = self._get_param("LaunchTemplateData", {})
        if "UserData" in data:
            data["UserData"] = parse_user_data(data["UserData"])
            check_user_data(data["UserData"])
        if (source := self._get_param("SourceVersion")) is not None:  # which moto ignores
            given = ((name, self._get_param(name)) for name in ("LaunchTemplateId", "LaunchTemplateName"))
            named = {name: value for name, value in given if value}
            inherited = self.ec2_backend._get_template_from_args({**named, "Version": source}).data
            self.params["LaunchTemplateData"] = {**inherited, **data}
        return super().create_launch_template_version()

    def modify_instance_attribute(self) -> ActionResult:
        # The model's one blob in an attribute: it arrives decoded, and moto takes it for encoded.
        if isinstance(value := self._get_param("UserData.Value"), bytes):
            self.params["UserData"] = {"Value": base64.b64encode(value)}
            check_user_data(base64.b64encode(value).decode())
        return super().modify_instance_attribute()

    def get_console_output(self) -> ActionResult:
        instance = self.ec2_backend.get_instance(self._get_param("InstanceId"))
        try:
            console = self.ec2_backend.hardware.machines.console(instance.id)
        except TestkitError as error:
            log.info("no console of %s: %s", instance.id, error)
            console = ""
        output = Base64EncodedString.from_raw_string(console)
        return ActionResult({"InstanceId": instance.id, "Timestamp": utcnow(), "Output": output})


def _needs_description(name: str, values: list[str]) -> bool:
    return not name.startswith("tag") and (name not in _QUICK or any(set(value) & set("*?") for value in values))
