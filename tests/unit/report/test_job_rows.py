"""The rows of a project's jobs, from their events to the terminal and the page."""

from pathlib import Path

from nomad_testkit.events import JobEvent
from nomad_testkit.report.collector import Collector, as_facts
from nomad_testkit.report.page import render

EVENTS = [
    JobEvent("nt-1", "api", "api.nomad", "rollout", "works", "works", "1 running", warnings=("cron is deprecated",)),
    JobEvent("nt-1", "off", "off.nomad", "rollout", "not judged", "not judged", "its count is 0"),
    JobEvent("nt-1", "web", "web.nomad", "rollout", "works", "fails", "it wrote <b>", failed=True),
    JobEvent("nt-2", "api", "api.nomad", "", "", "works", "1 running"),
]


def test_every_job_has_a_row(tmp_path: Path) -> None:
    collector = Collector()
    collector.add_events(map(as_facts, EVENTS))
    assert collector.unseen() == [
        "jobs on nt-2:",
        "  JOB  RESULT  CAUSE",
        "  api  works   1 running",
        "  1 of 1 jobs judged",
        "jobs before and after the rollout of nt-1:",
        "  JOB  BEFORE      AFTER       CAUSE",
        "  web  works       fails       it wrote <b>",
        "  off  not judged  not judged  its count is 0",
        "  api  works       works       1 running",
        "                               new warning: cron is deprecated",
        "  2 of 3 jobs judged",
    ]
    page = render(collector.report(outcome="failed"), tmp_path)
    assert [page.count(f'data-label="{label}"') for label in ("Result", "After the rollout")] == [3, 3]
    assert ("it wrote &lt;b&gt;" in page, "New warning: cron is deprecated" in page) == (True, True)
    assert [page.count(text) for text in ("<table", "api.nomad", "1 running", "(before: works)")] == [1, 1, 1, 1]
