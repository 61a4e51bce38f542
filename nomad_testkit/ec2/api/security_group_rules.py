"""Rules of security groups with their descriptions, which moto keeps only for address blocks."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import moto.ec2.models.security_groups as models

from nomad_testkit.ec2.api.parts import Ec2Part


class DescribedRule(models.SecurityGroupRule):
    """A rule whose description is no part of its identity."""

    prefix_list: dict[str, str]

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
    """Creates groups and rules of these classes."""

    def create_security_group(self, *args: Any, **kwargs: Any) -> Any:
        group = super().create_security_group(*args, **kwargs)
        group.__class__ = DescribedGroup
        return group

    def _iterate_security_rules(
        self,
        ip_protocol: str,
        group_id: str,
        from_port: str,
        to_port: str,
        ip_ranges: list[Any],
        source_groups: list[dict[str, Any]],
        prefix_list_ids: list[dict[str, str]],
        is_egress: bool = False,
        tags: dict[str, str] | None = None,
    ) -> Iterator[DescribedRule]:
        peers: list[tuple[Any, Any, Any]] = [(one, None, None) for one in ip_ranges]
        peers += [(None, one, None) for one in source_groups] + [(None, None, one) for one in prefix_list_ids]
        for peer in peers:
            rule = DescribedRule(self, ip_protocol, group_id, from_port, to_port, *peer, is_egress=is_egress, tags=tags)
            rule.prefix_list = peer[-1] or {}
            yield rule

    def _sg_update_description(self, security_rule: Any, rule: Any) -> None:
        peer = getattr(rule, "peer", rule.ip_range)  # a new group's own rules are moto's
        peer.pop("Description", None)
        peer |= {"Description": security_rule.description} if security_rule.description else {}
