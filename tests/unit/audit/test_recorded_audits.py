"""Each rule fires on its defect and is silent on its look-alike, as tests/hosts/audit has recorded them."""

from functools import cache

import pytest
from support.archive.earlier_releases import ARCHIVE
from support.cases.audit_recordings import FOLDER, NAMES, NOT_CHECKED, difference, load, patched, restored
from support.cases.audit_rows import DEFECTS, ENCRYPTED_LOOK_ALIKES, LOOK_ALIKES, Defect, require_silent

from nomad_testkit.audit import Report, rules
from nomad_testkit.audit.judge import judge
from nomad_testkit.baseline.known_findings import Findings
from nomad_testkit.redaction import hide_known
from nomad_testkit.results.accepted_file import read_accepted

BUNDLED = [one for one in rules() if one.judge.__module__.startswith("nomad_testkit.")]


@cache
def report_of(recording: str) -> Report:
    return judge(restored(load(recording)), BUNDLED)


def test_every_rule_has_a_defect_and_a_look_alike_and_every_error_a_proof() -> None:
    assert {one.rule for _, one in DEFECTS} == {one.id for one in BUNDLED}
    assert {*LOOK_ALIKES, *ENCRYPTED_LOOK_ALIKES} == {one.id for one in BUNDLED}
    errors = {one.id for one in BUNDLED if one.severity == "error"}
    assert {one.id for one in BUNDLED if one.proof} == errors
    assert {one.rule for _, one in DEFECTS if one.verdict == "error"} == errors


@pytest.mark.parametrize(("recording", "defect"), DEFECTS, ids=str)
def test_a_defect_is_one_finding(recording: str, defect: Defect) -> None:
    defect.require(report_of(recording))


@pytest.mark.parametrize("rule", LOOK_ALIKES)
def test_a_look_alike_is_no_finding(rule: str) -> None:
    require_silent(rule, report_of("look-alikes"))


@pytest.mark.parametrize("rule", ENCRYPTED_LOOK_ALIKES)
def test_an_encrypted_look_alike_is_no_finding(rule: str) -> None:
    assert rule in report_of("encrypted-look-alikes").passed, ENCRYPTED_LOOK_ALIKES[rule]


def test_only_the_rules_of_release_0_8_store_their_sentences() -> None:
    released = {one.subject for one in read_accepted(ARCHIVE / "0.8/failures.toml")}
    with_sentences = {one.rule for name in NAMES for one in report_of(name).findings if not one.key}
    assert with_sentences <= released, "a new rule yields `Keyed`"


@pytest.mark.parametrize("recording", NAMES)
def test_each_finding_says_what_it_is_about(recording: str) -> None:
    findings = report_of(recording).findings
    assert [one.rule for one in findings if not one.subjects] == [], "a bundled rule yields `about`"
    known = Findings.of(findings)
    for one in findings:
        others = Findings.of(other for other in findings if other.hosts == one.hosts and other is not one)
        assert (known.has(one), others.has(one)) == (True, False), f"its subject does not tell it apart: {one}"


@pytest.mark.parametrize("recording", NAMES)
def test_no_rule_raises(recording: str) -> None:
    assert [one.found for one in report_of(recording).findings if not one.hosts] == []


@pytest.mark.parametrize("recording", NAMES)
def test_a_recording_has_no_secret(recording: str) -> None:
    text = (FOLDER / f"{recording}.json").read_text()
    assert hide_known(text) == text


@pytest.mark.parametrize("found", [{"a": {"b": 2}}, {"a": None, "d": [1]}, {"a": {NOT_CHECKED: "why"}}, {}])
def test_a_difference_restores_what_was_found(found: object) -> None:
    sound = {"a": {"b": 1, "c": 1}}
    assert patched(sound, difference(sound, found)) == found
    assert patched(found, difference(found, sound)) == sound
