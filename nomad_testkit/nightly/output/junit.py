"""Make pytest's JUnit XML agree with a night's verdict."""

import re
import xml.etree.ElementTree as ET
from collections.abc import Sequence
from pathlib import Path

from nomad_testkit.nightly.output.summary import ExampleSummary, StepFailure, Summary
from nomad_testkit.nightly.request import write_artifact

_NOT_XML = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def write_junit(summary: Summary) -> None:
    """Complete the file of each example, and add those of the further ones to the first. Raise OSError."""
    suites = _completed(summary.first)
    for row in summary.rows:
        own = _completed(row)
        _write(row.run.places.junit, own)
        for suite in own.iter("testsuite"):
            suite.set("name", row.name)
            for case in suite.iter("testcase"):
                case.set("classname", f"{row.name}.{case.get('classname')}")
            suites.append(suite)
    for places in summary.first.run.places.with_shared:
        _write(places.junit, suites)


def _completed(example: ExampleSummary) -> ET.Element:
    run = example.run
    try:
        suites = ET.parse(run.places.junit).getroot()  # noqa: S314 - this night's session wrote it
    except FileNotFoundError, ET.ParseError:
        suites = ET.Element("testsuites")
    if example.steps or run.is_untouched:  # CI expects a suite
        _add_steps(suites, example.steps)
    elif run.verdict and run.verdict.passed:
        _mark_accepted(suites)
    return suites


def _add_steps(suites: ET.Element, steps: Sequence[StepFailure]) -> None:
    count = str(len(steps))
    suite = ET.SubElement(suites, "testsuite", name="nightly", tests=count, failures=count, errors="0", skipped="0")
    for step in steps:
        case = ET.SubElement(suite, "testcase", classname="nightly", name=step.name, time=f"{step.seconds:.3f}")
        failure = ET.SubElement(case, "failure", message=_NOT_XML.sub("?", step.headline))
        failure.text = _NOT_XML.sub("?", step.message)


def _mark_accepted(suites: ET.Element) -> None:
    """Turn all failures into expected ones; the session does that only for those with an error."""
    for suite in suites.iter("testsuite"):
        for failure in (*suite.iter("failure"), *suite.iter("error")):
            failure.tag = "skipped"
            failure.set("message", f"accepted: {failure.get('message', '')}")
        suite.attrib |= {"failures": "0", "errors": "0", "skipped": str(len(list(suite.iter("skipped"))))}


def _write(file: Path, suites: ET.Element) -> None:
    write_artifact(file, '<?xml version="1.0" encoding="utf-8"?>' + ET.tostring(suites, encoding="unicode"))
