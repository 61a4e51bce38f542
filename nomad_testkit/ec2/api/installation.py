"""The replacement of moto's classes by ours.

moto has no official extension points, so `install` replaces its classes by name; this is why its version is pinned
exactly.
"""

import contextlib
import functools
import importlib
import pkgutil
import threading
from collections.abc import Iterator
from unittest.mock import patch

import moto.autoscaling.models as autoscaling_models
import moto.core.errors as core_errors
import moto.core.responses as core_responses
import moto.ec2.models as ec2_models
import moto.ec2.models.amis as ami_models
import moto.ec2.models.elastic_network_interfaces as interface_models
import moto.ec2.models.fleets as fleet_models
import moto.ec2.models.instances as instance_models
import moto.ec2.models.nat_gateways as nat_models
import moto.ec2.models.security_groups as group_models
import moto.ec2.models.spot_requests as spot_models
import moto.iam.models as iam_models
from moto import settings
from moto.backends import get_backend
from moto.core.authorization import ActionAuthenticatorMixin
from moto.core.base_backend import BackendDict
from moto.core.serialize import EC2Serializer
from moto.resourcegroupstaggingapi.models import ResourceGroupsTaggingAPIBackend
from moto.s3.models import FakeBucket
from moto.s3.responses import S3Response

from nomad_testkit.ec2 import api
from nomad_testkit.ec2.access_key import new_secret_key
from nomad_testkit.ec2.api.authorization import authorize_action, authorize_s3
from nomad_testkit.ec2.api.auto_scaling_group import CloudAutoScalingGroup, GroupMember
from nomad_testkit.ec2.api.autoscaling import CloudAutoScalingBackend
from nomad_testkit.ec2.api.fleets import CloudFleet, CloudSpotRequest
from nomad_testkit.ec2.api.hardware import Hardware
from nomad_testkit.ec2.api.iam import CloudIamBackend, CloudUser
from nomad_testkit.ec2.api.later_services import call_action
from nomad_testkit.ec2.api.parts import ec2_backend
from nomad_testkit.ec2.api.resources import CloudAmi, CloudInstance, CloudInterface
from nomad_testkit.ec2.api.s3 import put_bucket_with_tags
from nomad_testkit.ec2.api.security_group_rules import DescribedGroup, DescribedRule
from nomad_testkit.ec2.api.serialization import CachedAttributePicker, ec2_xml
from nomad_testkit.ec2.api.tagging import matching_resources
from nomad_testkit.ec2.aws_services import SERVICES
from nomad_testkit.ec2.vpc.names import API_SERVICES
from nomad_testkit.errors import Ec2Error

_installed = threading.Lock()


def _forget_backends() -> None:
    for regions in get_backend("s3").values():
        for stored in regions.values():
            stored.reset()  # closes the files that hold the objects
    # moto's own reset recreates each backend before it drops it. A backend can create another one meanwhile, which then
    # survives without being listed.
    for backends in [*BackendDict._instances, *(get_backend(service) for service in API_SERVICES)]:
        backends.clear()
    BackendDict._instances.clear()
    get_backend("s3").bucket_accounts.clear()


@contextlib.contextmanager
def install(hardware: Hardware) -> Iterator[None]:
    """Replace moto's classes; on exit, restore them and delete all state.

    Raises Ec2Error if they are replaced already: moto's state is global to the process.
    """
    if not _installed.acquire(blocking=False):
        raise Ec2Error("this process already has a cloud API; close it before you create another")
    later = {module for service in SERVICES.values() for module in service.modules}
    for module in pkgutil.iter_modules(api.__path__):
        if module.name not in later:
            importlib.import_module(f"{api.__name__}.{module.name}")
    places = [
        (instance_models, "Instance", CloudInstance),
        (interface_models, "NetworkInterface", CloudInterface),
        (ami_models, "Ami", CloudAmi),
        (group_models, "SecurityGroup", DescribedGroup),
        (group_models, "SecurityGroupRule", DescribedRule),
        (fleet_models, "Fleet", CloudFleet),
        (spot_models, "SpotInstanceRequest", CloudSpotRequest),
        (nat_models, "random_private_ip", lambda: None),  # so that the subnet's addresses are used
        (autoscaling_models, "FakeAutoScalingGroup", CloudAutoScalingGroup),
        (autoscaling_models, "InstanceState", GroupMember),
        (core_responses, "XFormedAttributePicker", CachedAttributePicker),
        # An error that all of AWS's query APIs have; moto would warn of it.
        (core_errors, "COMMON_ERROR_CODES", {*core_errors.COMMON_ERROR_CODES, "InvalidQueryParameter"}),
        (EC2Serializer, "_serialize_body", ec2_xml),
        # For each request, moto would inspect the hundreds of methods of its class again.
        (core_responses, "method_names_from_class", functools.cache(core_responses.method_names_from_class)),
        (core_responses.BaseResponse, "call_action", call_action),
        (iam_models, "random_alphanumeric", new_secret_key),  # moto's secrets are predictable
        (ActionAuthenticatorMixin, "_authenticate_and_authorize_normal_action", authorize_action),
        (ActionAuthenticatorMixin, "_authenticate_and_authorize_s3_action", authorize_s3),
        (FakeBucket, "get_permission", lambda *_: None),  # moto denies every statement that has a condition
        (S3Response, "_bucket_response_put", put_bucket_with_tags),
        (ResourceGroupsTaggingAPIBackend, "_get_resources_generator", matching_resources),
        (settings, "ACM_VALIDATION_WAIT", -1),  # Terraform waits until a certificate is issued
        (ec2_models.ec2_backends, "backend", ec2_backend(hardware)),
        (iam_models.iam_backends, "backend", CloudIamBackend),
        (iam_models, "User", CloudUser),
        (autoscaling_models.autoscaling_backends, "backend", CloudAutoScalingBackend),
    ]
    with contextlib.ExitStack() as undo:
        undo.callback(_installed.release)
        undo.callback(_forget_backends)
        _forget_backends()
        for place, name, ours in places:
            undo.enter_context(patch.object(place, name, ours))
        yield
