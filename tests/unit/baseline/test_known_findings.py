"""A finding is compared by its values, and a warning that comes with a new agent or group stays a warning."""

import json
from dataclasses import replace
from datetime import date

import pytest

from nomad_testkit.audit import Finding, Report
from nomad_testkit.audit.result import apply_waivers
from nomad_testkit.baseline.comparison import compare, has_finding
from nomad_testkit.baseline.known_findings import Findings, Newcomers
from nomad_testkit.baseline.record import FINDINGS, Group, Identity, Record
from nomad_testkit.baseline.sources.findings import finding_result, not_checked, values_of
from nomad_testkit.results.acceptances import Accepted, accepting
from nomad_testkit.results.subject import Subject
from nomad_testkit.scenarios.rollout.rehearsal import new_findings

ONE, TWO = "sg-0a1b2c3d (cluster)", "sg-0a1b2c3d (cluster) or sg-4e5f6a7b (monitoring)"


def closed(sender, receiver, *ports, groups=ONE, severity="warning"):
    ports = ports or (20000,)
    found = f"{sender} cannot reach {receiver} on udp {ports}: no inbound rule of {groups} lets them in"
    found += " (not confirmed: that jobs call each other)" if severity == "warning" else ""
    subjects = tuple(Subject("nomad", sender=sender, receiver=receiver, protocol="udp", port=one) for one in ports)
    return Finding("job-ports-closed", severity, (f"{receiver}-0",), found, "Open it.", subjects=subjects)


def of_agent(rule, agent, severity="warning", found="it is so"):
    return Finding(rule, severity, ("web-0",), found, "", subjects=(Subject(agent),))


def group(*findings, agents=("nomad",)):
    found = Findings.of(findings)
    sections = {f"config {agent}": {"Version": "1"} for agent in agents}
    return Group({**sections, FINDINGS: found.facts}, 1, ("nomad_clients",), findings=found.values)


def stored(**groups):
    return Record.from_description(json.loads(json.dumps(Record(groups).describe())))


def of_findings(old, new):
    found = [one for one in compare(old, new).differences if one.section == FINDINGS]
    return sorted("regression" if one.is_loss else "new" if one.new else "gone" for one in found)


@pytest.mark.parametrize(
    ("before", "now", "expected"),
    [
        (closed("web", "web"), closed("web", "web", groups=TWO), []),
        (closed("web", "web", 20000, 32000), closed("web", "web", 20000), []),
        (closed("web", "web", 20000), closed("web", "web", 20000, 32000), ["regression"]),
        (closed("web", "web", 20000), closed("web", "web", 32000), ["gone", "regression"]),
        (closed("web", "web"), closed("web", "web", severity="error"), ["regression"]),
        (closed("web", "web", severity="error"), closed("web", "web"), []),
        (of_agent("tls-disabled", "nomad"), of_agent("tls-disabled", "nomad", found="other words"), []),
        (of_agent("tls-disabled", "nomad"), of_agent("tls-disabled", "consul"), ["regression"]),
    ],
)
def test_a_night_and_a_rollout_go_by_its_values(before, now, expected):
    old = stored(web=group(before))
    assert of_findings(old, stored(web=group(now))) == expected
    is_new = "regression" in expected
    assert (has_finding(old, now), bool(new_findings([before], [now]))) == (not is_new, is_new)


@pytest.mark.parametrize(
    ("finding", "is_newcomers"),
    [
        (of_agent("consul-dns-not-forwarded", "consul"), True),
        (of_agent("consul-dns-not-forwarded", "consul", "error"), False),
        (of_agent("tls-disabled", "nomad", found="consul is only a word here"), False),
        (of_agent("imdsv1", ""), False),
        (closed("batch", "web"), True),
        (closed("batch", "web", severity="error"), False),
        (closed("web", "web"), False),
        (Finding("own", "warning", ("web-0",), "it has no subject", ""), False),
        (Finding("own", "warning", ("web-0",), "consul has no backup", ""), True),
        (Finding("own", "error", ("web-0",), "consul has no backup", ""), False),
    ],
)
def test_only_a_warning_about_a_new_agent_or_group_stays_a_warning(finding, is_newcomers):
    old = stored(web=group())
    new = stored(web=group(finding, agents=("nomad", "consul")), batch=replace(group(), roles=()))
    assert of_findings(old, new) == ["new" if is_newcomers else "regression"]
    assert Newcomers.since(old, new.groups).bring(values_of(finding), finding.found) == is_newcomers


def test_a_group_that_is_gone_or_renamed_brings_no_finding():
    two = stored(web=group(closed("batch", "web")), batch=replace(group(closed("web", "batch")), roles=()))
    assert of_findings(two, stored(web=group(closed("web", "web")))) == []
    address = Identity(("aws_autoscaling_group.this",))
    old = replace(stored(web=group(closed("web", "web"))), identities={"web": address})
    assert of_findings(old, replace(stored(apps=group(closed("apps", "apps"))), identities={"apps": address})) == []


def test_a_record_of_an_earlier_release_has_the_same_findings():
    new = group(closed("web", "web"), of_agent("tls-disabled", "nomad"))
    old = stored(web=replace(new, findings={}))
    assert of_findings(old, stored(web=new)) == []
    assert "regression" in of_findings(old, stored(web=group(closed("web", "web", 8301))))


def test_an_accepted_closed_port_stays_accepted_with_one_more_security_group():
    def failure(*ports, groups):
        (entry,) = apply_waivers(Report((closed("a", "a", *ports, groups=groups, severity="error"),)), (), {}).entries()
        return finding_result(entry, "failed")

    then = failure(8301, groups=ONE)
    accepted = [Accepted(then.id, then.values, "Known.")]
    assert [bool(accepting(failure(port, groups=TWO), accepted, date.min)) for port in (8301, 8302)] == [True, False]


def test_a_rule_that_missed_some_hosts_still_shows_a_known_finding_getting_worse():
    old, new = (
        group(of_agent("open-files-limit", "nomad", found=f"nomad may open {one} files")) for one in (8192, 256)
    )
    old = replace(
        old, sections={**old.sections, FINDINGS: {**old.sections[FINDINGS], **not_checked("open-files-limit")}}
    )
    assert of_findings(stored(web=old), stored(web=new)) == ["regression"]
