"""How long a comparison waits for a loss to go away."""

from functools import partial
from unittest.mock import Mock

import pytest
from support.fakes.fake_clock import Clock

from nomad_testkit.baseline import observer
from nomad_testkit.baseline.comparison import Comparison
from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.merging import UNIT_FAILURE
from nomad_testkit.baseline.record import TASK_STARTS, Record
from nomad_testkit.wait import Deadline

UNIT, METRIC = ("units", "export.service"), ("metrics nomad", "nomad.client.uptime")
MESSAGE = ("errors nomad", "message 12ab")


@pytest.mark.parametrize(
    ("losses", "system", "load_state", "may_recur", "seconds"),
    [
        ([], "running", "loaded", False, 0),
        ([UNIT], "running", "not-found", False, 0),
        ([MESSAGE, ("task exec", TASK_STARTS)], "degraded", "loaded", False, 0),
        ([UNIT], "running", "loaded", False, 40),
        ([UNIT], "starting", "not-found", False, 40),
        ([MESSAGE], "starting", "loaded", False, 40),
        ([("units", "export@<id>.service")], "running", "not-found", False, 40),
        ([("errors export.service", UNIT_FAILURE)], "running", "loaded", False, 40),
        ([UNIT, METRIC], "running", "not-found", False, 40),
        ([UNIT], "running", "not-found", True, 60),
    ],
)
def test_only_a_loss_that_may_be_late_gets_the_rest_of_its_minute(
    monkeypatch: pytest.MonkeyPatch,
    losses: list[tuple[str, str]],
    system: str,
    load_state: str,
    may_recur: bool,
    seconds: int,
) -> None:
    clock, host = Clock(), Mock(instance=Mock(group="clients"))
    host.run = lambda command, **_: Mock(stdout=f"LoadState={load_state}\n" if "LoadState" in command else system)
    found = Comparison([Difference("clients", *loss, True, None, is_loss=True) for loss in losses])
    monkeypatch.setattr(observer, "compare", lambda *_: found)
    monkeypatch.setattr(observer, "time", Mock(monotonic=clock))
    monkeypatch.setattr(Deadline, "after", partial(Deadline.after, clock=clock))
    watching = observer.Observer(Mock(own_hosts=[host]))
    monkeypatch.setattr(watching, "record", Mock())
    monkeypatch.setattr(watching, "_look_at", Mock())
    monkeypatch.setattr(watching, "may_have_a_new_error", lambda _: may_recur)
    monkeypatch.setattr(watching, "_await_metrics", lambda *_: clock.sleep(10))

    watching.look()
    clock.sleep(20)
    began = clock.now
    assert watching.compared_with(Record({})) == found
    assert clock.now - began == seconds
