"""The audit, one test for each rule. It only reads, and suits every cluster.

pytest --pyargs nomad_testkit.suite -m audit --nomad-infrastructure my-cluster
pytest --pyargs nomad_testkit.suite -m audit --nomad-attach staging --nomad-audit-strict

These tests are collected only if -m mentions `audit`, or if this module is an argument.
"""

from typing import TYPE_CHECKING

import pytest

from nomad_testkit import Cluster, Settings
from nomad_testkit.audit import Rule, audit, rules
from nomad_testkit.audit.result import Result, apply_waivers
from nomad_testkit.errors import TestkitError
from nomad_testkit.plugin.audit_hooks import record

if TYPE_CHECKING:
    from nomad_testkit.audit.waivers import Waiver

# One worker of pytest-xdist runs them all, so that the cluster is observed once.
pytestmark = [pytest.mark.audit, pytest.mark.xdist_group("audit")]

RULES = rules()


@pytest.fixture(scope="module")
def nomad_audit(nomad_cluster: Cluster, _nomad_waivers: tuple[Waiver, ...], request: pytest.FixtureRequest) -> Result:
    """The result of the selected rules, from one observation."""
    tests = [item for item in request.session.items if getattr(item, "function", None) is test_rule]
    selected = {item.callspec.params["rule"].id: item.callspec.params["rule"] for item in tests}  # type: ignore[attr-defined]
    groups = {host.name: host.instance.group for host in nomad_cluster.hosts}
    result = apply_waivers(audit(nomad_cluster, list(selected.values())), _nomad_waivers, groups)
    if len(selected) == len(RULES) and not result.checked_any:  # a run of skipped tests would pass
        causes = "; ".join(dict.fromkeys(result.not_checked.values()))
        raise TestkitError(f"none of the {len(RULES)} rules could be checked from here: {causes}")
    return result


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.id)
def test_rule(rule: Rule, nomad_audit: Result, nomad_settings: Settings, request: pytest.FixtureRequest) -> None:
    entries = [entry for entry in nomad_audit.entries() if entry.rule == rule.id]
    failing = [entry for entry in entries if entry.fails(strict=nomad_settings.audit_strict)]
    record(request.node, entries, failing=failing, why=rule.reason)
    for entry in entries:
        if entry.status == "not checked":
            pytest.skip(f"not checked: {entry.found}")
