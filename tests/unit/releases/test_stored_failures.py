"""Each failure keeps the id and the values that an earlier release gave it, since users' acceptances hold both.

Each release's `failures.toml` accepts what the release made of the inputs in `release_failures`.
"""

from dataclasses import replace

import pytest
from support.archive.earlier_releases import ARCHIVE, releases_with
from support.cases.release_failures import FAMILIES, failures_in

from nomad_testkit.results.acceptances import accepting, utc_today
from nomad_testkit.results.accepted_file import read_accepted
from nomad_testkit.results.rewordings import reworded

RELEASES = releases_with("failures.toml")

NO_FAILURE: dict[tuple[str, str], str] = {
    ("facts_of_hosts", "config nomad"): "a limit that is lowered to a value of the team's is only a change",
}
"""By family and case, why what an earlier release has reported is no failure."""
COVERED_TOO_MUCH = {("0.7", "upgrade_plans", "servers are destroyed"), ("0.7", "upgrade_plans", "servers move")}
"""The cases whose entries no longer match, since they leave out which of several resources is destroyed."""

WHAT_TO_DO = """
Users' acceptances hold these, so their nights would turn red. Keep the id. If you reword the first line of a message,
add a row to REWORDED in results/rewordings.py; further lines and the remedy are free. Never edit a release's files.
"""


@pytest.mark.parametrize("family", FAMILIES)
def test_acceptances_still_match(family: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nomad_testkit.checks.raft.LEASE_SECONDS", 0.0)  # a recording does not change
    today = failures_in(family)
    assert any(today.values())
    texts = {text for failures in today.values() for one in failures for text in (one.subject, *one.values)}
    assert [text for text in texts if reworded(text) != text] == [], "a row of REWORDED matches today's words"
    unmatched = []
    for release in RELEASES:
        pinned = [one for one in read_accepted(ARCHIVE / release / "failures.toml") if one.reason == family]
        if release == "0.7":  # it wrote them to nomad-accepted.toml
            pinned = [replace(one, may_have_sentences=True) for one in pinned]
        for one in pinned:
            failures = today.get(one.example, [])
            is_matched = any(accepting(failure, [one], utc_today()) for failure in failures)
            if (release, family, one.example) in COVERED_TOO_MUCH:
                assert not is_matched
            elif not is_matched and (family, one.example) not in NO_FAILURE:
                found = [(failure.subject, failure.values) for failure in failures]
                unmatched.append(f"{one.example}: {release} has stored {(one.subject, one.values)}, found {found}")
    advice = "If a case is rightly no failure any more, add it to NO_FAILURE."
    assert not unmatched, "\n".join([*unmatched, WHAT_TO_DO, advice])


@pytest.mark.parametrize("release", RELEASES)
def test_each_pinned_family_is_still_run(release: str) -> None:
    assert {one.reason for one in read_accepted(ARCHIVE / release / "failures.toml")} <= FAMILIES.keys()
