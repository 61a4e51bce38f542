"""Make pytest's JUnit XML agree with a night's verdict."""

from __future__ import annotations

import re
import xml.etree.ElementTree as ET
from collections.abc import Sequence
from pathlib import Path

from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.report.model import TestRecord

_NOT_XML = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def add_failures(file: Path, failures: Sequence[TestRecord]) -> None:
    """Add a suite with these failed tests to pytest's file, or create one. Raise OSError."""
    suites = _read(file)
    count = str(len(failures))
    suite = ET.SubElement(suites, "testsuite", name="nightly", tests=count, failures=count, errors="0", skipped="0")
    for test in failures:
        classname, _, name = test.nodeid.partition("::")
        case = ET.SubElement(suite, "testcase", classname=classname, name=name, time=f"{test.seconds:.3f}")
        failure = ET.SubElement(case, "failure", message=_NOT_XML.sub("?", test.headline))
        failure.text = _NOT_XML.sub("?", test.message)
    _write(file, suites)


def mark_accepted(file: Path) -> None:
    """Turn all failures into expected ones; the session does that only for those with an error. Raise OSError."""
    suites = ET.parse(file).getroot()  # noqa: S314 - this night's session wrote it
    for suite in suites.iter("testsuite"):
        for failure in (*suite.iter("failure"), *suite.iter("error")):
            failure.tag = "skipped"
            failure.set("message", f"accepted: {failure.get('message', '')}")
        suite.attrib |= {"failures": "0", "errors": "0", "skipped": str(len(list(suite.iter("skipped"))))}
    _write(file, suites)


def add_example(file: Path, own: Path, name: str) -> None:
    """Add the suites in a further example's own file, under its name. Raise OSError."""
    suites = _read(file)
    for suite in _read(own).iter("testsuite"):
        suite.set("name", name)
        for case in suite.iter("testcase"):
            case.set("classname", f"{name}.{case.get('classname')}")
        suites.append(suite)
    _write(file, suites)


def _read(file: Path) -> ET.Element:
    try:
        return ET.parse(file).getroot()  # noqa: S314 - this night's session wrote it
    except (FileNotFoundError, ET.ParseError):
        return ET.Element("testsuites")


def _write(file: Path, suites: ET.Element) -> None:
    private_folder(file.parent)
    replace_private(file, '<?xml version="1.0" encoding="utf-8"?>' + ET.tostring(suites, encoding="unicode"))
