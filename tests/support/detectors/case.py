"""State how an input has to be judged, and return the failures that users could accept."""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any
from unittest.mock import MagicMock

import pytest

from nomad_testkit.cluster.check import NotLookedAt, seen_in
from nomad_testkit.errors import AgentApiError, Cause, CheckFailed, NothingLookedAt, TestkitError
from nomad_testkit.events import CheckEvent, listen
from nomad_testkit.results.of_errors import failures_of, from_cause
from nomad_testkit.results.result import Result
from nomad_testkit.ssh import CommandResult
from nomad_testkit.wait import Broken, Ok, Pending

Case = tuple[str, list[Result]]
Cases = Iterator[Case]
TEST = "test_cluster::test_a"


def passes(name: str, answer: object) -> Case:
    """The input is sound."""
    assert isinstance(answer, Ok) or answer in (None, "", []), f"{name}: expected a pass, found {answer!r}"
    return name, []


def is_skipped(name: str, answer: object) -> Case:
    """The input shows neither."""
    assert isinstance(answer, NotLookedAt), f"{name}: expected NotLookedAt, found {answer!r}"
    return name, []


def waits(name: str, answer: object) -> Case:
    """The input fails once the time is over."""
    assert isinstance(answer, Pending), f"{name}: expected Pending, found {answer!r}"
    return name, _stored(answer)


def fails(name: str, answer: object) -> Case:
    """The input fails at once."""
    assert isinstance(answer, Broken), f"{name}: expected Broken, found {answer!r}"
    return name, _stored(answer)


def _stored(answer: Pending | Broken) -> list[Result]:
    seen = seen_in(answer)
    return [replace(from_cause(cause, seen), cause=seen) for cause in answer.causes or [Cause("action-failed", "any")]]


def raises(name: str, kind: type[TestkitError], call: Callable[..., object], *arguments: Any, **more: Any) -> Case:
    """The call fails with an error."""
    with pytest.raises(kind) as caught:
        call(*arguments, **more)
    assert not isinstance(caught.value, NothingLookedAt), f"{name}: {caught.value}"
    return name, failures_of(caught.value, TEST)


def tries(name: str, trial: Callable[[], object], failed: Collection[str] = (), untried: Collection[str] = ()) -> Case:
    """Of the actions of a trial, exactly these fail or are not tried."""
    events: list[Any] = []
    failures = []
    stop = listen(events.append)
    try:
        trial()
    except NothingLookedAt:
        assert not any(event.held for event in events if isinstance(event, CheckEvent)), name
    except CheckFailed as error:
        failures = failures_of(error, TEST)
    finally:
        stop()
    actions = [event for event in events if isinstance(event, CheckEvent)]
    seen = {one.subject: one.seen for one in actions if not one.held}
    assert actions, f"{name}: nothing was tried"
    assert {one.subject for one in actions if one.looked_at and not one.held} == set(failed), f"{name}: {seen}"
    assert {one.subject for one in actions if not one.looked_at} == set(untried), f"{name}: {seen}"
    assert bool(failures) == bool(failed), name
    return name, failures


def stub(**attributes: Any) -> Any:
    """Return an object with some attributes; a dotted name reaches into it, as for `Mock`."""
    made = MagicMock()
    made.configure_mock(**attributes)
    return made


def host(name: str = "clients-0", **attributes: Any) -> Any:
    """Return a stub that is named as a host is."""
    facts = {"instance_id": f"i-0a1b2c3d{name[-1]}", "instance.group": name.rpartition("-")[0]}
    facts |= {"private_ip": "172.31.0.5", "__str__.return_value": f"{name} (i-0a1b2c3d{name[-1]}, 172.31.0.5)"}
    return stub(name=name, **facts | attributes)


def cluster_of(servers: list[Any], clients: list[Any], lacks: Collection[str] = (), **attributes: Any) -> Any:
    """Return a stub of a colocated cluster, which has all but what it `lacks`."""
    hosts = [*servers, *clients]
    facts: Any = {"run_id": "nt-1", "agents": ("consul", "nomad"), "hosts": hosts, "own_hosts": hosts, "outputs": {}}
    facts |= {"consul_servers": servers, "nomad_servers": servers, "clients": clients, "nomad_clients": clients}
    facts |= {"names": {one.instance_id: one.name for one in hosts}, "has": lambda *needs: not {*needs} & {*lacks}}
    return stub(**facts | attributes)


def shell(answers: Mapping[str, Any]) -> Callable[..., CommandResult]:
    """Return a `Host.run` that answers by the first key in a command, and prints nothing for any other.

    An answer is an output, a status, a CommandResult, or a function that takes the command and returns one of these.
    """

    def run(command: str, **_: object) -> CommandResult:
        answer = next((answer for part, answer in answers.items() if part in command), "")
        if callable(answer):
            answer = answer(command)
        if isinstance(answer, int):
            return CommandResult(answer, "", "")
        return CommandResult(0, answer, "") if isinstance(answer, str) else answer

    return run


def refusal(status: int | None, message: str = "no", agent: str = "nomad") -> AgentApiError:
    """Return the error of a request; without a status, the agent has not responded."""
    return AgentApiError(agent, "http://172.31.0.5:4646/v1/a", status, message)


@contextmanager
def repairs() -> Iterator[Any]:
    """Stand in for `Repairs`, without a journal: it only runs what a step does `instead` of its recorded undo."""
    with ExitStack() as stack:
        yield stub(plan=lambda *_, instead=str, **__: stack.callback(instead))
