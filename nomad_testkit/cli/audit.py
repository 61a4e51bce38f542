"""Find the defects that will take a cluster down later."""

import textwrap
from collections.abc import Iterator, Mapping, Sequence

import click

from nomad_testkit.cli.group import answer, columns, fail_if, json_option, main, say
from nomad_testkit.cli.lookup import chosen_run, name_option, opened_cluster
from nomad_testkit.files.formats import numbered
from nomad_testkit.substitutions import closing_lines, collected, record
from nomad_testkit.words import counted
lazy from nomad_testkit import audit as audits
lazy from nomad_testkit.amis.inspection.defects import RULES
lazy from nomad_testkit.audit import Rule
lazy from nomad_testkit.audit.result import Result, apply_waivers
lazy from nomad_testkit.plugin.asking import load_project
lazy from nomad_testkit.runs.substituted import stored_substitutions

_COLORS = {"error": "red", "waived": None}
_INDENT = " " * 9


@main.command(short_help="Find defects that will take the cluster down later.")
@name_option
@click.option("--strict", is_flag=True, help="Treat warnings as errors. Environment: NOMAD_TESTKIT_AUDIT_STRICT.")
@click.option("--list", "as_list", is_flag=True, help="List the rules without running them.")
@json_option
def audit(name: str | None, strict: bool, as_list: bool, as_json: bool) -> None:
    """Find security holes, and defects that will show after a restart, a lost host or a few weeks.

    The audit is read-only. An error is a proven defect; a warning may be intentional, or says what was not confirmed.
    The exit code is 1 if there is an error (with --strict, also a warning), or if no rule could be checked.

    Waivers are read from the pytest configuration and nomad-testkit.ini, and custom rules from conftest.py. The
    files read are listed on standard error.
    """
    project = load_project()
    if project.read:
        say(f"waivers and rules: read {', '.join(map(str, project.read))}")
    if project.ignored:
        say(f"not read, since the project does not mention nomad_testkit: {', '.join(map(str, project.ignored))}")

    rules = audits.rules()
    if as_list:
        _list(rules, as_json=as_json)
        return
    run, strict = chosen_run(name), strict or project.strict
    with collected() as substituted, opened_cluster(run) as cluster:
        record(stored_substitutions(run.folder))
        cluster.refresh()
        groups = {host.name: host.instance.group for host in cluster.hosts}
        result = apply_waivers(audits.audit(cluster), project.waivers, groups)
    holds = result.checked_any and not any(entry.fails(strict=strict) for entry in result.entries())
    facts = {"run_id": run.run_id, "holds": holds, "strict": strict, **result.describe()}
    facts |= {"substitutions": substituted, "files": [str(file) for file in project.read]}
    head = click.style(_summary(result, len(rules)), fg="green" if holds else "red", bold=True)
    text = "\n".join([head, *_lines(result, {one.id: one.reason for one in rules}), *closing_lines(substituted)])
    answer(numbered(facts), text, as_json=as_json)
    fail_if(not holds)


def _list(rules: Sequence[Rule], *, as_json: bool) -> None:

    keys = ("id", "severity", "topic", "reason", "remedy", "on_images", "proof")
    rows = [["RULE", "SEVERITY", "TOPIC"], *([name, "error", "The ami suite"] for name in RULES)]
    rows += [[one.id, one.severity, one.topic] for one in rules]
    facts = {
        "rules": [{key: getattr(one, key) for key in keys} for one in rules],
        "ami_rules": [{"id": name, "remedy": remedy} for name, remedy in RULES.items()],
    }
    answer(facts, columns(rows), as_json=as_json)


def _summary(result: Result, rules: int) -> str:
    if not result.checked_any:
        return f"none of the {rules} rules could be checked from here"
    severities = [one.severity for one in result.findings]
    found = [counted(severities.count(word), word) for word in ("error", "warning")]
    found += [f"{len(result.waived)} waived"] if result.waived else []
    return f"{', '.join(found)}; {len(result.passed)} of {rules} rules passed, {len(result.not_checked)} not checked"


def _lines(result: Result, reasons: Mapping[str, str]) -> Iterator[str]:
    """Yield each finding with its reason and remedy, then the rules that were not checked, by cause."""
    unchecked: dict[str, list[str]] = {}
    for entry in result.entries():
        if entry.status == "not checked":
            unchecked.setdefault(entry.found, []).append(entry.rule)
            continue
        word = entry.status.split()[0]
        yield click.style(word.ljust(len(_INDENT)), fg=_COLORS.get(word, "yellow")) + str(entry)
        if entry.status in ("error", "warning") and entry.hosts:  # a rule that has failed itself has no hosts
            yield _indented(f"why: {reasons[entry.rule]}")
        if entry.remedy:
            yield _indented(f"remedy: {entry.remedy}")
    for why, rules in unchecked.items():
        yield click.style("not checked: ", fg="yellow") + why
        yield _indented(", ".join(rules))


def _indented(text: str) -> str:
    return textwrap.fill(
        text, 120, initial_indent=_INDENT, subsequent_indent=_INDENT, break_long_words=False, break_on_hyphens=False
    )
