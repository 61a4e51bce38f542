"""Scheduled actions of Auto Scaling groups."""

from datetime import UTC, datetime, timedelta

import pytest
from moto.autoscaling.exceptions import ValidationError
from support.eventually import eventually
from support.labs.api_lab import Lab, refused

from nomad_testkit.ec2.api.hardware import Alarm
from nomad_testkit.ec2.api.scheduled_actions import next_time

NOW = datetime(2026, 7, 3, 9, 30, tzinfo=UTC)
"""A Friday."""


@pytest.mark.parametrize(
    ("recurrence", "expected"),
    [
        ("* * * * *", "2026-07-03T09:31"),
        ("*/20 * * * *", "2026-07-03T09:40"),
        ("0 0-4,22 * * *", "2026-07-03T22:00"),
        ("0 9 1 jan *", "2027-01-01T09:00"),
        ("0 9 * * Mon-Fri", "2026-07-06T09:00"),
        ("0 9 * * 7", "2026-07-05T09:00"),
        ("0 9 15 * sun", "2026-07-05T09:00"),
        ("0 0 29 2 *", "2028-02-29T00:00"),
    ],
)
def test_the_next_time_of_a_recurrence(recurrence: str, expected: str) -> None:
    found = next_time(recurrence, NOW)
    assert found is not None
    assert found.isoformat().startswith(expected)


@pytest.mark.parametrize(
    "recurrence", ["", "* * * *", "60 * * * *", "* 5-4 * * *", "* * 0 * *", "* * * * */0", "x * * * *"]
)
def test_an_invalid_recurrence_is_refused(recurrence: str) -> None:
    with pytest.raises(ValidationError, match="invalid"):
        next_time(recurrence, NOW)


def test_an_action_resizes_its_group_in_time(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    alarms: list[tuple[Alarm, float]] = []
    ring_in = Alarm.set
    lab.group(lab.template(), 1)
    action = {"AutoScalingGroupName": "group", "ScheduledActionName": "grow"}
    start = datetime.now(UTC) + timedelta(hours=1)
    put = lab.autoscaling.put_scheduled_update_group_action
    monkeypatch.setattr(Alarm, "set", lambda alarm, seconds: alarms.append((alarm, seconds)))
    put(**action, StartTime=start, MinSize=2, MaxSize=4)
    put(
        **{**action, "ScheduledActionName": "nightly"},
        Recurrence="0 3 * * *",
        TimeZone="Europe/Berlin",
        DesiredCapacity=0,
    )

    def names() -> list[str]:
        found = lab.autoscaling.describe_scheduled_actions(AutoScalingGroupName="group")["ScheduledUpdateGroupActions"]
        return [
            one["ScheduledActionName"] for one in found if one["StartTime"] > datetime.now(UTC) - timedelta(hours=1)
        ]

    assert names() == ["grow", "nightly"]
    (alarm, seconds), _ = alarms
    assert 3000 < seconds <= 3600
    monkeypatch.setattr(Alarm, "set", ring_in)
    alarm.set(0)  # the hour has passed
    eventually("the larger group", lambda: len(lab.members), (2).__eq__)
    assert lab.described_group()["MaxSize"] == 4
    assert names() == ["nightly"]
    refused("ValidationError", put, **action, StartTime=start - timedelta(hours=2))
    refused("ValidationError", put, **action, DesiredCapacity=1)
    refused("ValidationError", put, **action, Recurrence="* * * * *", TimeZone="Atlantis")
    refused("ValidationError", put, **{**action, "AutoScalingGroupName": "another"}, Recurrence="* * * * *")
    lab.autoscaling.delete_scheduled_action(**{**action, "ScheduledActionName": "nightly"})
    assert names() == []
