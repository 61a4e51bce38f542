"""The record in which a test, a check, an action, a finding, a job and a difference each end."""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any, Final, Literal, get_args

Outcome = Literal["passed", "warned", "not judged", "failed"]
"""From the best to the worst."""
PASSED: Final = "passed"
WARNED: Final = "warned"
NOT_JUDGED: Final = "not judged"
FAILED: Final = "failed"

TEST, JOB, FINDING, STEP = "test", "job", "finding", "step"
CHECK = "check"
"""A check or an action."""
FACT = "fact"
"""A difference from the baseline."""
DEFECT = "defect"
"""A known cause of failures, which several checks may meet."""
ERROR = "error"
"""A failure of which only the message is known, such as an assertion."""
INPUT = "input"
"""A key, variable, secret or service that a job reads."""
ONCE = "once"
"""An accepted destruction that a version had, and that therefore does not apply to changes from that version."""

OF_THE_PLAN = "upgrade plan"
"""Begins the subject of each failure that a plan alone shows."""
LOSS_REMEDY = "Restore it, or accept the regression if it is intended."


@dataclass(frozen=True)
class Result:
    """How one subject was judged."""

    kind: str
    subject: str
    """What was judged. It has no name of a host or group, and nothing else of one deployment."""
    outcome: Outcome
    cause: str = ""
    """Why it has not passed, in one line."""
    remedy: str = ""
    values: tuple[str, ...] = ()
    """The items that are wrong, such as one port of one peer. Acceptances have to cover each; see `coverage`."""
    details: str = ""
    """The rest of the cause."""
    hosts: tuple[str, ...] = ()
    """The hosts or groups on which it was seen."""
    tests: tuple[str, ...] = ()
    """The node ids of the tests that met it."""
    parts: tuple[str, ...] = ()
    """For a test, the ids of the results that it has produced."""
    follows: tuple[str, ...] = ()
    """The ids of other results whose failure would explain its own."""
    predicted_by: str = ""
    """The id of the finding that it demonstrates. Both are then shown as one failure."""
    excuse: str = ""
    """What this machine is missing, if only that kept it from being judged."""
    is_loss: bool = False
    is_fatal: bool = False
    """Whether it hides so much else that it cannot be accepted."""
    differences: tuple[Mapping[str, Any], ...] = ()
    """The fields of each difference from the baseline that it stands for."""
    is_one_of_several: bool = False
    """Whether other checks have failed with it in one `require`."""
    is_of_plan: bool = False
    """Whether Terraform's plan or apply has shown it, and no host."""
    stops_test: bool = False
    """Whether its test may have had more to judge after it."""
    sentences: tuple[str, ...] = ()
    """Its values as release 0.7 stored them, if they differ."""
    needs_items: bool = False
    """Whether `sentences` also fit a much worse failure, so that an acceptance of them does not count."""
    as_regression: str = ""
    """For a failure that is not judged since it may be the test's fault: its cause if the subject has passed before."""
    caused_by: tuple[str, ...] = ()
    """The ids of the losses below which it is shown. Unlike with `follows`, it still fails once they are accepted."""
    about: tuple[Mapping[str, Any], ...] = ()
    """For a finding, the fields of each `Subject`."""
    values_on_base: tuple[str, ...] = ()
    """If it was seen on a new group: its values, with each of the baseline's groups of the same roles in that place."""
    is_untested: bool = False
    """Whether it fails only because something cannot be judged."""

    @property
    def masked_values(self) -> tuple[str, ...]:
        """What is wrong, but not how badly: these are equal on a cluster of another size."""
        return self.sentences or self.values

    @property
    def id(self) -> str:
        """Its name in commands and files."""
        return id_of(self.kind, self.subject)

    def describe(self) -> dict[str, Any]:
        """Return what scripts read of it, in JSON types."""
        return {
            "id": self.id,
            "kind": self.kind,
            "subject": self.subject,
            "outcome": self.outcome,
            "cause": self.cause,
            "remedy": self.remedy,
            "values": list(self.values),
            "hosts": list(self.hosts),
        }

    @classmethod
    def from_fields(cls, fields: Mapping[str, Any]) -> Result:
        """Read the result of `dataclasses.asdict`, whose tuples may have become lists."""
        tuples = {name: tuple(value) for name, value in fields.items() if isinstance(value, list)}
        given: dict[str, Any] = {**fields, **tuples}
        return cls(**given)


def id_of(kind: str, subject: str) -> str:
    """Return the id of a subject. Users' files have these ids, so they never change."""
    return f"{kind}-{hashlib.sha256(subject.encode(errors='replace')).hexdigest()[:8]}"


def severity(result: Result) -> int:
    """Return a number that is higher for a worse outcome."""
    return get_args(Outcome).index(result.outcome)


def merged(results: Iterable[Result]) -> list[Result]:
    """Return one result for each id, with the worst outcome and all that was found."""
    by_id: dict[str, list[Result]] = {}
    for result in results:
        by_id.setdefault(result.id, []).append(result)
    return [_as_one(alike) for alike in by_id.values()]


def _as_one(alike: Sequence[Result]) -> Result:
    outcome = max(alike, key=severity).outcome
    # A defect's own cause and remedy say more than that it is new.
    worst = sorted((one for one in alike if one.outcome == outcome), key=lambda one: one.is_loss)
    first = worst[0]
    texts = _each_once((one.cause, one.details) for one in worst)
    on_base = [one.values_on_base or one.values for one in worst]
    return replace(
        first,
        details="\n".join(filter(None, texts[1:])),
        values=_each_once(one.values for one in worst),
        sentences=_each_once(one.masked_values for one in worst) if any(one.sentences for one in worst) else (),
        values_on_base=_each_once(on_base) if any(one.values_on_base for one in worst) else (),
        is_untested=all(one.is_untested for one in worst),
        needs_items=any(one.needs_items for one in worst),
        hosts=_each_once(one.hosts for one in worst),
        tests=_each_once(one.tests for one in worst),
        parts=_each_once(one.parts for one in alike),
        follows=_each_once(one.follows for one in worst),
        excuse=first.excuse if all(one.excuse for one in worst) else "",
        is_loss=all(one.is_loss for one in worst),
        is_fatal=any(one.is_fatal for one in worst),
        about=tuple({json.dumps(fields): fields for one in worst for fields in one.about}.values()),
        differences=tuple({json.dumps(fields): fields for one in alike for fields in one.differences}.values()),
    )


def _each_once[T](sequences: Iterable[Sequence[T]]) -> tuple[T, ...]:
    return tuple(dict.fromkeys(chain.from_iterable(sequences)))
