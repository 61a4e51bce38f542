"""A stored report is the report again."""

import json
from dataclasses import asdict

import pytest
from support.fakes import made_reports

from nomad_testkit.files.typed_json import from_json
from nomad_testkit.report.model import RunReport


@pytest.mark.parametrize("make", [made_reports.red, made_reports.red_night, lambda _: made_reports.rollout()])
def test_a_report_survives(make, tmp_path):
    report = make(tmp_path)
    read = from_json(RunReport, json.loads(json.dumps(asdict(report))))
    assert (read.tests, read.failures, read.jobs, read.origin) == (
        report.tests,
        report.failures,
        report.jobs,
        report.origin,
    )
    assert [one.steps for one in read.clusters] == [one.steps for one in report.clusters]
