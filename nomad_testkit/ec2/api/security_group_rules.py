"""Rules of security groups with their descriptions, which moto keeps only for address blocks."""

from typing import Any

import moto.ec2.models.security_groups as models

from nomad_testkit.ec2.api.parts import Ec2Part


class DescribedRule(models.SecurityGroupRule):
    """A rule whose description is no part of its identity."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        # It is the last positional argument, of which moto keeps only the id.
        self.prefix_list: dict[str, str] = args[-1] if self.prefix_list_id else {}

    @property
    def peer(self) -> dict[str, str]:
        """Its address block, group or prefix list, with the description."""
        return self.ip_range or self.source_group or self.prefix_list

    @property
    def description(self) -> str | None:
        return self.peer.get("Description")

    def __eq__(self, other: Any) -> bool:
        return _identity(self) == _identity(other)

    __hash__ = None  # type: ignore[assignment]


def _identity(rule: Any) -> tuple[Any, ...]:
    peer = rule.cidr_ipv4, rule.cidr_ipv6, rule.source_group.get("GroupId"), rule.prefix_list_id
    return rule.ip_protocol, *((rule.from_port, rule.to_port) if rule.ip_protocol != "-1" else ()), *peer


class DescribedGroup(models.SecurityGroup):
    """A group that lists its rules for prefix lists with their descriptions."""

    def _flattened_rules(self, rules: list[Any]) -> list[Any]:
        views: list[Any] = super()._flattened_rules(rules)
        for view in views:
            ports = view.ip_protocol, view.from_port, view.to_port
            same = (rule for rule in rules if (rule.ip_protocol, rule.from_port, rule.to_port) == ports)
            view.prefix_list_ids = [rule.prefix_list for rule in same if rule.prefix_list_id]
        return views


class DescribedRules(Ec2Part):
    """Updates the description of any kind of rule."""

    def _sg_update_description(self, security_rule: Any, rule: Any) -> None:
        peer = rule.peer
        peer.pop("Description", None)
        peer |= {"Description": security_rule.description} if security_rule.description else {}
