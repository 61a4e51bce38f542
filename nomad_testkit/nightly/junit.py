"""Add a night's failed steps to its JUnit XML."""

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
    try:
        suites = ET.parse(file).getroot()  # noqa: S314 - this night's session wrote it
    except (FileNotFoundError, ET.ParseError):
        suites = ET.Element("testsuites")
    count = str(len(failures))
    suite = ET.SubElement(suites, "testsuite", name="nightly", tests=count, failures=count, errors="0", skipped="0")
    for test in failures:
        classname, _, name = test.nodeid.partition("::")
        case = ET.SubElement(suite, "testcase", classname=classname, name=name, time=f"{test.seconds:.3f}")
        failure = ET.SubElement(case, "failure", message=_NOT_XML.sub("?", test.headline))
        failure.text = _NOT_XML.sub("?", test.message)
    private_folder(file.parent)
    replace_private(file, '<?xml version="1.0" encoding="utf-8"?>' + ET.tostring(suites, encoding="unicode"))
