"""The audit and the `ami` suite in pytest: their waivers, and their findings in every report."""

import sys
from collections.abc import Generator, Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import pytest

from nomad_testkit.errors import Cause, CheckFailed, SettingsError
from nomad_testkit.plugin import overrides, topologies
from nomad_testkit.plugin.baseline_hooks import KNOWN, is_known
from nomad_testkit.plugin.failures import Explained
from nomad_testkit.plugin.session import FINDINGS, ini_files_of, note_results
from nomad_testkit.settings.ini_files import IniFiles

if TYPE_CHECKING:
    from nomad_testkit.amis.inspection.defects import Defect
    from nomad_testkit.audit.findings import Finding
    from nomad_testkit.audit.result import Entry
    from nomad_testkit.audit.waivers import Waiver
    from nomad_testkit.cluster.host import Host

WAIVERS = "nomad_audit_waivers"
RULES_OF_TESTS = {
    "secret-in-chroot": "Move the files out of the client's chroot_env, or remove dac_override from exec's allow_caps.",
    "task-as-nobody": "Run `chmod o+x` on the client's data directory, or set alloc_dir to a directory outside of it.",
}
"""The remedy of each rule that a test of a cluster warns of."""


class AuditWarning(UserWarning):
    """A finding that does not fail its test, or a waiver that needs attention."""


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session: pytest.Session) -> None:
    """Refuse invalid waivers before anything is deployed, if a test uses them."""
    if any(topologies.uses(item, "_nomad_waivers") or _image_rules(item) for item in session.items):
        try:
            waivers_of(session.config)
        except SettingsError as error:
            raise pytest.UsageError(str(error)) from error


@pytest.fixture(scope="session")
def _nomad_waivers(pytestconfig: pytest.Config) -> tuple[Waiver, ...]:
    return waivers_of(pytestconfig)


def waivers_of(config: pytest.Config | IniFiles) -> tuple[Waiver, ...]:
    """Return the waivers of a session or of ini files, once their rules are registered. Raise SettingsError."""
    from nomad_testkit.amis.inspection.defects import RULES
    from nomad_testkit.audit import rules
    from nomad_testkit.audit.waivers import SYNTAX, parse_waivers

    try:
        lines, file = (config if isinstance(config, IniFiles) else ini_files_of(config)).get(WAIVERS)
    except (TypeError, pytest.UsageError) as error:  # pytest refuses the type of a TOML value
        raise SettingsError(f"{error}; expected lines of the form {SYNTAX}") from error
    return parse_waivers(lines, [*(one.id for one in rules()), *RULES, *RULES_OF_TESTS], f"{WAIVERS} in {file}")


def record(item: pytest.Item, entries: Sequence[Entry], *, failing: Sequence[Entry] = (), why: str = "") -> None:
    """Add entries to a test's reports. Those in `failing` fail it, with the rule's reason; other findings warn."""
    from nomad_testkit.baseline.sources.findings import finding_result
    from nomad_testkit.results.of_errors import with_results

    _attach(item, entries, failing)
    warnings = [entry for entry in entries if entry.status in ("warning", "waived") and entry not in failing]
    note_results(item, [finding_result(entry, "warned") for entry in warnings])
    if failing:
        remedies = dict.fromkeys(f"remedy: {entry.remedy}" for entry in failing)
        error = Explained("\n".join([*map(str, failing), f"why: {why}", *remedies]), pytrace=False)
        raise with_results(error, [finding_result(entry, "failed") for entry in failing])


def warn_of(item: pytest.Item, rule: str, hosts: Iterable[Host], found: str) -> None:
    """Report one of `RULES_OF_TESTS` on those of some hosts on which it is not waived; without hosts it has passed."""
    from nomad_testkit.audit.findings import Finding, Report
    from nomad_testkit.audit.result import apply_waivers

    groups = {host.name: host.instance.group for host in hosts}
    report = Report(passed=(rule,))
    if groups:
        report = Report((Finding(rule, "warning", tuple(groups), found, RULES_OF_TESTS[rule]),))
    waivers = [one for one in waivers_of(item.config) if one.rule == rule]
    record(item, apply_waivers(report, waivers, groups).entries())


def _attach(item: pytest.Item, entries: Sequence[Entry], failing: Sequence[Entry]) -> None:
    known = [entry for entry in entries if entry not in failing and is_known(item.config, entry)]
    item.stash[FINDINGS] = [
        {**entry.describe(), "known": True} if entry in known else entry.describe() for entry in entries
    ]
    for entry in entries:
        item.user_properties.append((entry.status, str(entry)))
        if entry in known:
            item.user_properties.append((KNOWN, entry.rule))
        elif entry not in failing and entry.status not in ("waived", "not checked"):
            place = (str(item.path), (item.location[1] or 0) + 1)
            overrides.warn(item.config, item.nodeid, place, f"{entry}\nremedy: {entry.remedy}", AuditWarning)


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> Generator[None, object, object]:
    """Apply the waivers to the findings of a test of the `ami` suite. Its other failures and errors stay."""
    __tracebackhide__ = True
    if not (checked := _image_rules(pyfuncitem)):
        return (yield)
    from nomad_testkit.amis.inspection.defects import ImageDefects

    defects: Sequence[Defect] = ()
    place = None
    try:
        yield
    except ImageDefects as error:
        defects, place = error.defects, error.__traceback__
    try:
        _judge_image(pyfuncitem, checked, defects)
    except CheckFailed as failure:  # shown at the test's own line
        raise failure.with_traceback(place) from None
    return True


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """List the waived findings, whose tests look like any other that has passed."""
    reports = [one for kind in terminalreporter.stats.values() for one in kind if getattr(one, "when", "") == "call"]
    properties = [pair for report in reports for pair in getattr(report, "user_properties", ())]
    if waived := dict.fromkeys(str(text) for name, text in properties if name == "waived"):
        terminalreporter.section("waived findings", yellow=True)
        for line in waived:
            terminalreporter.write_line(line)


def _image_rules(item: pytest.Item) -> tuple[str, ...]:
    # Only the suite loads this module, and other sessions should not pay for it.
    if (defects := sys.modules.get("nomad_testkit.amis.inspection.defects")) is None:
        return ()
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    return tuple(defects.rules_of(getattr(item, "function", None), parameters))


def _judge_image(item: pytest.Item, checked: Sequence[str], defects: Sequence[Defect]) -> None:
    """Record what a test has found, and fail it unless all of that is waived."""
    __tracebackhide__ = True
    from nomad_testkit.amis.inspection.defects import image_failure
    from nomad_testkit.audit.findings import Report
    from nomad_testkit.audit.result import apply_waivers
    from nomad_testkit.results.of_errors import with_results

    passed = tuple(rule for rule in checked if all(one.rule != rule for one in defects))
    report = Report(tuple(one.finding() for one in defects), passed=passed)
    result = apply_waivers(report, [one for one in waivers_of(item.config) if one.rule in checked], {})
    entries = result.entries()
    _attach(item, entries, [entry for entry in entries if entry.status == "error"])
    if not result.findings:
        return
    text = _image_failure(result.findings, item.config)
    ami = item.callspec.params.get("nomad_ami", "") if hasattr(item, "callspec") else ""
    results = [image_failure(one, ami) for one in result.findings]
    if topologies.used_by(item):  # as any failure of a cluster, it gets the evidence
        causes = [Cause(one.rule, " ".join(one.hosts)) for one in result.findings]
        raise with_results(CheckFailed(text).with_causes(causes), results)
    raise with_results(pytest.fail.Exception(text, pytrace=False), results)


def _image_failure(findings: Sequence[Finding], config: pytest.Config) -> str:
    from nomad_testkit.amis.inspection.remedies import template_lines, waiver_lines

    ini, template = ini_files_of(config), None
    with suppress(SettingsError):  # an AMI can be tested without its template
        template = next(iter(ini.paths("nomad_template")), None)
    lines = [f"{one.rule}: {one.found}" for one in findings]
    for rule, remedy in {one.rule: one.remedy for one in findings}.items():
        lines.append(f"remedy: {remedy}")
        for place, line in template_lines(rule, template):
            lines += [f"  {f'in {template.name}, ' if template else ''}{place}:", f"    {line}"]
    place, pasted = ini.additions(WAIVERS, waiver_lines(findings))
    once = "" if ini.get(WAIVERS)[0] else " (the key only once)"  # other failures print it too
    return "\n".join([*lines, f"or, to waive it, {place}{once}:", *pasted])
