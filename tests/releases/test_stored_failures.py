"""Each failure keeps the id and the values that an earlier release gave it, since users' acceptances hold both.

Two files of each release pin them. `failures.toml` accepts what the release made of the inputs in `release_failures`.
`wording.json` has the texts of the failures that neither that nor tests/unit/test_detectors.py produces, as
`release_wording` reads them from the source.
"""

import json
from pathlib import Path

import pytest
from earlier_releases import releases_with
from packaging.version import Version
from release_failures import FAMILIES, failures_in
from release_wording import Source, kinds_in, lost_texts, pins_of, read_source, texts_in

from nomad_testkit.results.acceptances import accepting, utc_today
from nomad_testkit.results.accepted_file import read_accepted
from nomad_testkit.results.coverage import reworded

HERE = Path(__file__).parent
RELEASES = releases_with("failures.toml")

NO_FAILURE: dict[tuple[str, str], str] = {
    ("facts_of_hosts", "config nomad"): "a limit that is lowered to a value of the team's is only a change",
}
"""By family and case, why what an earlier release has reported is no failure."""
COVERED_TOO_MUCH = {("0.7", "upgrade_plans", "servers are destroyed"), ("0.7", "upgrade_plans", "servers move")}
"""The cases whose entries no longer match, since they leave out which of several resources is destroyed."""
_OF_THE_WRITER = (1, "only `accept` had it")
_OF_A_DIFF = (1, "it selects the files of an AMI's diff, which has no failures")
_IN_WORDS = "a function of `words` gives the same text"
_OF_A_UNIT = (1, "`unit_properties` makes this query; only a broken host would have quoted it")
_OF_A_CAUSE = (1, "it was only in a cause, whose result has values of its own")
_OF_THE_SNAPSHOT = (1, "it ended a night before any test, which cannot be accepted")
_FATAL = "the result was fatal, so it could not be accepted"
RETIRED: dict[str, dict[str, tuple[int, str]]] = {}
"""By the last release that had them, how many copies of a pinned text are gone, and why no acceptance needs them."""
RETIRED["0.7"] = {
    "in {}, ": _OF_A_CAUSE,
    "on {}, ": _OF_A_CAUSE,
    "{}: {} is gone{}": _OF_A_CAUSE,
    "{}: {} is new: {}": _OF_A_CAUSE,
    "{}{}: {} are {}, such as {}": _OF_A_CAUSE,
    "the job {} fails {}: {}": _OF_A_CAUSE,
    "{}s: {} passed before, and is gone": _OF_A_CAUSE,
    "{}s: {} was judged before, and no longer is: {}": _OF_A_CAUSE,
    "a cluster deployed from an example": (1, "it was the reason for a skip"),
    "or, to accept it, {}{}:": (1, "it came after the remedy"),
    "tofu or terraform (examples in Terraform)": (1, "it was a line of doctor"),
    "--accept-losses also accepts unintended losses; `nomad-testkit accept` accepts one at a time": (1, "a warning"),
    " of /": (1, "it was a test of a key"),
    "packages": _OF_A_DIFF,
    "and {} more": (6, _IN_WORDS),
    " and {} more": (7, _IN_WORDS),
    "failed": (3, "they were the outcomes of examples, and of the tests that stood for failed steps"),
    "and {} more errors": (3, _IN_WORDS),
    "{} node": (1, _IN_WORDS),
    "{} nodes": (1, _IN_WORDS),
    "systemctl show -p Job {}": _OF_A_UNIT,
    "systemctl show -p DynamicUser {}": _OF_A_UNIT,
    "systemctl show -p FragmentPath,DropInPaths,EnvironmentFiles {}": (1, "`unit_files` runs the same command"),
    "{} cannot be read: {}; delete it": (1, "`read_stored` gives the same message"),
    "# Failures that do not stop a release. `nomad-testkit accept` adds entries; delete one to withdraw it.": (
        _OF_THE_WRITER
    ),
    "the signature of {} is refused: {}; {}": (1, "`verify_signature` gives the same message"),
    "ADDRESS={} PORT={}": (1, "`with_variables` sets the same variables"),
    "host volume": (1, "it was a comparison of kinds"),
    "systemctl show -p Job,SubState,Result,ExecMainStatus,ConditionResult -- {}": _OF_A_UNIT,
    "systemctl show -p LoadState -- {}": _OF_A_UNIT,
    "systemctl show '*.service' '*.timer' -p Id,ActiveState,SubState,Type,Transient,TriggeredBy": _OF_A_UNIT,
    "systemctl show -p ActiveState,InactiveExitTimestampMonotonic {}": _OF_A_UNIT,
    "systemctl show -p MainPID {} | cut -d= -f2-": _OF_A_UNIT,
    "systemctl show -p {} {}": _OF_A_UNIT,
    "systemctl is-system-running": (1, "`has_booted` runs the same command"),
    "{} MiB": (1, "`mib` gives the same text"),
    "{}s": (1, "a capacity timeout was printed only to be parsed again"),
    "module {} has no attribute {}": (1, "Python gives the same message"),
    "another writer of {}": _OF_THE_WRITER,
    "/v1/job/{}": (1, "`Job.dispatch` requests the same URLs, so an error names the same one"),
    "apt containerd dhcp dnf docker dpkg rpm systemd yum": _OF_A_DIFF,
    "find {} -xdev -name __pycache__ -prune -o -printf '{}' \\( {} \\) -prune": _OF_A_DIFF,
}
RETIRED["0.10"] = {
    "the inputs": (1, _FATAL),
    "{} bytes in a path": _OF_THE_SNAPSHOT,
    "{} levels": _OF_THE_SNAPSHOT,
    "{} is nested too deeply for a snapshot: expected at most {}; remove it, or let git ignore it if the project does "
    "not use it": _OF_THE_SNAPSHOT,
}
RETIRED["0.9"] = {
    "systemd-resolved manages {} on this host: use setup_systemd_resolved, which needs no dnsmasq": (
        (1, "install_dnsmasq now works on such a host")
    ),
}
RETIRED["0.8"] = {
    "it was started without the site {}": (1, "a build reported it only as progress"),
    "its default mirror": (1, "Debian's mirror is named; a night without a base image judges nothing"),
    "cache folder": (1, "`cache_folder` gives the same text"),
    **dict.fromkeys(
        ("/run/trial", "set -e", "status {}", "what a host needs to boot ({})"), (1, "it was in the imitated task")
    ),
    "compare it with the documented requirements; {}": (1, "it was a remedy of the imitated task"),
    "{}; its console ends with:": (1, "it was in the error of a deployment, which cannot be accepted"),
    **dict.fromkeys(
        (
            "a hidden value in `{}` changed",
            "added `{}`",
            "added {} to {}",
            "removed `{}`",
            "removed {} from {}",
            "added",
            "removed",
        ),
        (1, "it paraphrased the lines of a change, which fails nothing"),
    ),
    r"(?:units|host|timers|versions|programs|settings|writers|role|(?:image )?files[\w ]*): (.+)": (
        1,
        "it has one more",
    ),
    "environment {}": (1, "it is a heading in a host's output, which is now put together"),
    "needs a host in service: the health check passes on the hosts, but AWS is slower": (1, "it was no failure"),
}
RETIRED_KINDS = {
    "Difference(the configuration, {}, {})": "its key is passed by name; `configurations` pins its ids",
    "Result(step, the inputs)": _FATAL,
}
"""For a pinned kind, why no acceptance needs it."""
NEW_KINDS = (HERE / "new_kinds.txt").read_text().splitlines()
"""The kinds that no archived release has."""

WHAT_TO_DO = """
Users' acceptances hold these, so their nights would turn red. Keep the id. If you reword the first line of a message,
add a row to REWORDED in results/coverage.py; further lines and the remedy are free. Never edit the files of a release.
"""


@pytest.mark.parametrize("family", FAMILIES)
def test_acceptances_still_match(family: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nomad_testkit.checks.raft.LEASE_SECONDS", 0.0)  # a recording does not change
    today = failures_in(family)
    assert any(today.values())
    unmatched = []
    for release in RELEASES:
        pinned = [one for one in read_accepted(HERE / release / "failures.toml") if one.reason == family]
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
    assert {one.reason for one in read_accepted(HERE / release / "failures.toml")} <= FAMILIES.keys()


def test_the_wording_and_the_kinds_of_failures_stay() -> None:
    source = read_source()
    texts, kinds = texts_in(source), kinds_in(source)
    changed, known = [], set(NEW_KINDS)
    for release in RELEASES:
        pins = json.loads((HERE / release / "wording.json").read_text(encoding="utf-8"))
        known.update(pins["kinds"])
        since = [retired for last, retired in RETIRED.items() if Version(last) >= Version(release)]
        for file, text, gone in lost_texts(pins, texts):
            is_migrated = reworded(text) != text and reworded(text) in texts.get(file, ())
            if not is_migrated and gone > sum(retired[text][0] for retired in since if text in retired):
                changed.append(f"{release} has {text!r} in {file}; copies that are gone: {gone}")
        changed += [f"{release} has the kind {kind}" for kind in {*pins["kinds"]} - kinds - RETIRED_KINDS.keys()]
    advice = "If it is migrated, or was never a part of an id or a value, add it to RETIRED or RETIRED_KINDS."
    assert not changed, "\n".join([*changed, WHAT_TO_DO, advice])
    assert not kinds - known, (
        f"These kinds of failures are new: {sorted(kinds - known)}. Their ids and values are final once they are "
        "released. Add each to tests/releases/new_kinds.txt, and a case to tests/support/detectors."
    )


CHECK = 'def judge(host):\n    return Pending(f"{host} is missing")\n'
ERROR = """def plan():
    why = "the plan has failed\\nSee its log."
    logger.info("it begins")
    raise DeployError(why)
"""
OTHER = 'print(f"{file} is missing")\n'


@pytest.mark.parametrize(
    ("changes", "lost"),
    [
        ({"checks/a.py": CHECK.replace("missing", "absent")}, ["{} is missing"]),
        ({"provision/a.py": ERROR.replace("has failed", "failed")}, ["the plan has failed"]),
        ({"provision/a.py": ERROR.replace("See its", "Read the").replace("begins", "starts")}, []),
        ({"checks/a.py": "", "provision/a.py": "", "b.py": (CHECK + ERROR).replace("host", "name")}, []),
        ({"cli/a.py": ""}, []),
    ],
    ids=["a check's sentence", "an error", "a second line and a log", "moved code", "a copy that is not stored"],
)
def test_only_a_rewording_loses_a_text(tmp_path: Path, changes: dict[str, str], lost: list[str]) -> None:
    def saved(files: dict[str, str]) -> Source:
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(text)
        return read_source(tmp_path)

    pins = pins_of(saved({"checks/a.py": CHECK, "provision/a.py": ERROR, "cli/a.py": OTHER}))
    assert [text for _, text, _ in lost_texts(pins, texts_in(saved(changes)))] == lost
