"""Bring the stored description of a baseline into today's form."""

import copy
import re
from collections.abc import Mapping
from typing import Any

from nomad_testkit.baseline.record import AT_TIMES, ERRORS, JOBS, SUITES, TIMERS, WARNINGS, Record
from nomad_testkit.baseline.wording import message_key
from nomad_testkit.files.formats import RELEASE
from nomad_testkit.redaction import HIDDEN
from nomad_testkit.results.result import JOB, PASSED

Json = dict[str, Any]

_OF_AGENTS = [f"{kind} {agent}" for kind in (ERRORS, WARNINGS) for agent in ("consul", "nomad")]
_UNNAMED_TIMER = re.compile(rf"({re.escape(HIDDEN)}|run-(r[0-9a-f]{{8}}\w*|[up]\d[\w<>-]*)\.service) on ")
"""The transient timer of Instance Connect, whose random name is mostly masked."""


def stored_record(stored: Mapping[str, Any]) -> Record:
    """Read the description that any release has stored. Raise as `Record.from_description`."""
    return Record.from_description(migrated(stored))


def migrated(stored: Mapping[str, Any]) -> Json:
    """Return a description as this release would have written it."""
    facts = copy.deepcopy(dict(stored))
    for group in facts["groups"].values():
        if "uneven" not in group:
            _from_0_6(group)
    if suites := facts["groups"].get(SUITES):
        _move_jobs_to_results(suites["sections"].get(JOBS, {}), facts)
        if str(facts.get(RELEASE)).startswith(("0.8.", "0.9.")):
            _ignore_unnamed_timer(suites["sections"].get(TIMERS, {}))
    return facts


def _from_0_6(group: Json) -> None:
    """It stored the agents' messages as text, and not which facts only some hosts had."""
    sections = group["sections"]
    for section in sections.keys() & _OF_AGENTS:
        sections[section] = {message_key(key): value for key, value in sections[section].items()}
    if int(group.get("hosts", 0)) > 1:
        group["uneven"] = {section: list(facts) for section, facts in sections.items()}


def _move_jobs_to_results(statuses: Json, facts: Json) -> None:
    """Release 0.6 stored no results, but each job's row among the statuses of the jobs' pages."""
    for job in [key for key, status in statuses.items() if not isinstance(status, int)]:
        if statuses.pop(job) == "works":
            facts.setdefault("results", {}).setdefault(JOB, {})[job] = PASSED


def _ignore_unnamed_timer(timers: Json) -> None:
    """Later releases leave that timer out, which must not count as its loss."""
    for key in filter(_UNNAMED_TIMER.match, timers):
        timers[key] = AT_TIMES
