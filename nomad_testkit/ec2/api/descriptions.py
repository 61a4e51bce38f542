"""Refuse the descriptions of security groups and their rules that AWS refuses, before a request changes anything."""

import re
from collections.abc import Iterator
from typing import Any

from botocore import xform_name
from moto.core.responses import ActionResult
from moto.ec2.exceptions import EC2ClientError

from nomad_testkit.ec2.api.parts import Ec2Requests
from nomad_testkit.ec2.api.refusals import Refusal

_VALID = re.compile(r"[a-zA-Z0-9. _:/()#,@\[\]+=&;{}!$*-]{0,255}")


def _descriptions(parameters: Any) -> Iterator[str]:
    """Yield each Description in the parameters of a request, at any depth."""
    if isinstance(parameters, dict):
        if "Description" in parameters:
            yield str(parameters["Description"] or "")
        parameters = list(parameters.values())
    if isinstance(parameters, list):
        for part in parameters:
            yield from _descriptions(part)


class CheckedDescriptions(Ec2Requests):
    """The requests that set such a description."""

    def _call_with_valid_descriptions(self) -> ActionResult:
        action = self._get_action()
        if not all(map(_VALID.fullmatch, _descriptions(self.params))):
            refusal = Refusal.GROUP_DESCRIPTION if action == "CreateSecurityGroup" else Refusal.RULE_DESCRIPTION
            raise EC2ClientError(*refusal.error())
        return getattr(super(), xform_name(action))()

    create_security_group = _call_with_valid_descriptions
    authorize_security_group_ingress = _call_with_valid_descriptions
    authorize_security_group_egress = _call_with_valid_descriptions
    modify_security_group_rules = _call_with_valid_descriptions
    update_security_group_rule_descriptions_ingress = _call_with_valid_descriptions
    update_security_group_rule_descriptions_egress = _call_with_valid_descriptions
