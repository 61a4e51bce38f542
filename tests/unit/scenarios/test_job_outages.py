"""What a job's row says if the requests to its service could not be sent."""

from collections.abc import Sequence
from unittest.mock import Mock

import pytest

from nomad_testkit.events import StepEvent
from nomad_testkit.operations.http_traffic.discovery import Endpoint
from nomad_testkit.operations.http_traffic.results import BLIND_SECONDS, Attempt, Results
from nomad_testkit.operations.http_traffic.routes import FOREIGN_ADDRESS
from nomad_testkit.operations.http_traffic.senders import OK, UNMEASURED, Outcome, Request
from nomad_testkit.scenarios.jobs.outages import Service, Watch, judge

WEB = Endpoint("172.31.0.4", 8080)
Sent = tuple[Endpoint | None, Outcome]
PASSED: Sent = (WEB, Outcome(OK))
SENDER_FAILED: Sent = (WEB, Outcome(UNMEASURED, "the host has no timeout"))
LOOKUP_FAILED: Sent = (None, Outcome(UNMEASURED, "no cluster leader"))
NOT_SENT: Sent = (WEB, Outcome(UNMEASURED, FOREIGN_ADDRESS))


def service(requests: Sequence[Sent]) -> Service:
    """Return a service with requests so far apart that two in a row could hide an outage."""
    attempts = [Attempt(n * BLIND_SECONDS, n * BLIND_SECONDS, *sent) for n, sent in enumerate(requests, 1)]
    return Service(Request("", 0), Mock(), Results(attempts), Watch(0, len(requests) * BLIND_SECONDS))


@pytest.mark.parametrize(
    ("requests", "fails", "text"),
    [
        ([], True, "no request could be sent"),
        ([SENDER_FAILED], True, "the host has no timeout"),
        ([LOOKUP_FAILED], True, "no cluster leader"),
        ([PASSED, SENDER_FAILED, SENDER_FAILED], True, "the host has no timeout"),
        ([PASSED, SENDER_FAILED, PASSED], False, "no outage in 2 requests"),
        ([PASSED, LOOKUP_FAILED, LOOKUP_FAILED, PASSED], False, "no outage in 2 requests"),
        ([PASSED, *[LOOKUP_FAILED] * 20], True, "no request was measured for more than 60 s"),
        ([NOT_SENT, LOOKUP_FAILED, NOT_SENT, NOT_SENT], False, "is not measured"),
    ],
)
def test_only_a_job_that_is_built_to_survive_fails_with_its_sender(
    requests: list[Sent], fails: bool, text: str
) -> None:
    verdict = judge("web", service(requests), lacking=[])
    assert verdict.fails == fails
    assert text in verdict.text
    assert not judge("web", service(requests), lacking=["a count above 1"]).fails


@pytest.mark.parametrize(("began", "ended", "fails"), [(6, 19, True), (20, 30, False)])
def test_measured_requests_have_to_cover_each_drain(began: float, ended: float, fails: bool) -> None:
    watched = service([PASSED, LOOKUP_FAILED, LOOKUP_FAILED, PASSED, PASSED, PASSED])
    watched.watch.drains.append(StepEvent("nt-1", "drain clients-0", began, ended, drain=True))
    assert judge("web", watched, lacking=[]).fails == fails
