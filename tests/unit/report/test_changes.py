"""The picture of a rollout: hosts by AMI, drains, leaders and lost requests on one time axis."""

from pathlib import Path

from support.fakes.made_reports import NEW_AMI, OLD_AMI, green, rollout

from nomad_testkit.report.changes import changes
from nomad_testkit.report.page import render


def test_a_rollout_is_drawn() -> None:
    report = rollout()
    picture = changes(report.clusters[0], report.tests)
    assert picture is not None
    rows = {row.name: [(bar.name or bar.style, bar.start, bar.end) for bar in row.bars] for row in picture.line.rows}
    assert rows["Steps"][:1] == [("replace servers-0", 0, 20)]
    assert rows["servers-0"] == [(OLD_AMI, 0, 18)]
    assert rows["servers-3"] == [(NEW_AMI, 2, 110)]
    assert rows["clients-0"] == [(OLD_AMI, 0, 78), ("drain", 69, 76)]
    assert rows["clients-1"] == [(OLD_AMI, 0, 98)]
    # The first leader's journal was lost with it.
    assert rows["Nomad leader"] == [("servers-2", 0, 55), ("servers-3", 55, 110)]
    assert rows["Lost requests"] == [("lost", 94, 97.5)]
    assert picture.amis == {OLD_AMI: "ami-0", NEW_AMI: "ami-1"}


def test_the_page_counts_lost_requests_and_names_their_step(tmp_path: Path) -> None:
    page = render(rollout(), tmp_path)
    assert "<b>18 of 1100</b><span>requests lost" in page
    assert '<td data-label="Step">replace clients-1</td>' in page
    assert "Went down without a drain: &lt;script&gt;" in page
    assert "<script>alert" not in page


def test_a_run_without_steps_or_traffic_has_no_picture(tmp_path: Path) -> None:
    assert "Steps, hosts and requests" not in render(green(), tmp_path)
