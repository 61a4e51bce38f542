"""Refuse the descriptions of security groups and their rules that AWS refuses, before a request changes anything."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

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

    def _check_descriptions(self, refusal: Refusal = Refusal.RULE_DESCRIPTION) -> None:
        if not all(map(_VALID.fullmatch, _descriptions(self.params))):
            raise EC2ClientError(*refusal.error())

    def create_security_group(self) -> ActionResult:
        self._check_descriptions(Refusal.GROUP_DESCRIPTION)
        return super().create_security_group()

    def authorize_security_group_ingress(self) -> ActionResult:
        self._check_descriptions()
        return super().authorize_security_group_ingress()

    def authorize_security_group_egress(self) -> ActionResult:
        self._check_descriptions()
        return super().authorize_security_group_egress()

    def modify_security_group_rules(self) -> ActionResult:
        self._check_descriptions()
        return super().modify_security_group_rules()

    def update_security_group_rule_descriptions_ingress(self) -> ActionResult:
        self._check_descriptions()
        return super().update_security_group_rule_descriptions_ingress()

    def update_security_group_rule_descriptions_egress(self) -> ActionResult:
        self._check_descriptions()
        return super().update_security_group_rule_descriptions_egress()
