"""What a night remembers of its suites: their results, the jobs' pages and ports, the timers, and the warnings."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace

from nomad_testkit.baseline.migration import stored_record
from nomad_testkit.baseline.record import FINDINGS, SUITES, TIMERS, Group, Record
from nomad_testkit.baseline.sources.findings import facts_of
from nomad_testkit.baseline.sources.jobs import job_sections
from nomad_testkit.bundled_suites import AUDIT
from nomad_testkit.files.formats import FORMAT, numbered
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.report.model import RunReport
from nomad_testkit.results.result import Result


def suite_record(report: RunReport, results: Sequence[Result] = ()) -> Record:
    """Return a record with only the group of the suites. The audit's warnings are among the facts of the hosts."""
    entries = [entry for test in report.tests if test.bundled_module != AUDIT.name for entry in test.findings]
    warnings = [(entry["rule"], entry["found"]) for entry in entries if entry["status"] == "warning"]
    sections = {**job_sections(report.jobs), FINDINGS: facts_of(warnings)}
    sections |= {name: json.loads(text) for test in report.tests for name, text in test.properties if name == TIMERS}
    return Record({SUITES: Group(sections)}, results=results)


def with_suites(cluster: Record, suites: Record) -> Record:
    """Add what the suites have shown to the record of a cluster."""
    return replace(cluster, groups={**cluster.groups, **suites.groups}, results=suites.results, caveats=suites.caveats)


def suites_in(record: Record) -> Record | None:
    """Return the part of a record that `with_suites` has added; None if it has none."""
    if SUITES not in record.groups:
        return None
    return Record({SUITES: record.groups[SUITES]}, results=record.results, caveats=record.caveats)


def as_text(suites: Record, inputs: Inputs | None = None, rows: Mapping[str, tuple[str, str]] | None = None) -> str:
    """Return it for the tags of an AMI, with what git does not know of its configuration.

    `rows` has such a text and the commit for each further example.
    """
    facts = {**suites.describe(), "inputs": inputs and asdict(inputs)}
    facts["rows"] = {name: [json.loads(text), commit] for name, (text, commit) in (rows or {}).items()}
    return json.dumps(numbered(facts), separators=(",", ":"))


def row_in(text: str, name: str) -> tuple[str, str]:
    """Read one of the rows in the result of `as_text`; both parts are empty without it."""
    try:
        facts, commit = json.loads(text)["rows"][name]
    except KeyError, TypeError, ValueError:
        return "", ""
    return json.dumps(facts), str(commit)


def inputs_in(text: str) -> Inputs | None:
    """Read the inputs in the result of `as_text`."""
    try:
        return Inputs(**json.loads(text)["inputs"])
    except KeyError, TypeError, ValueError:
        return None


def from_text(text: str) -> Record | None:
    """Read the result of `as_text`. None if it is damaged or too new; the suites then run on the old AMI again."""
    try:
        facts = json.loads(text)
        return suites_in(stored_record(facts)) if facts[FORMAT] == 1 else None
    except KeyError, TypeError, ValueError, AttributeError:
        return None
