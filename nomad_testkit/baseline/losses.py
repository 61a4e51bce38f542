"""The rules that say which difference between two records is a loss. They know kinds of facts, and no single case."""

from http import HTTPStatus

from nomad_testkit.baseline.changed_fact import ChangedFact
from nomad_testkit.baseline.record import (
    CANNOT_RUN,
    CONFIG,
    ERRORS,
    FINDINGS,
    HOST,
    JOBS,
    LIMITS,
    PORTS,
    REACH,
    RUNS_ON,
    SUCCEEDS,
    TASK,
    TIMERS,
    VARIES,
    WARNINGS,
    Value,
    kind_of,
)
from nomad_testkit.baseline.settings.defaults import SYSCTL, is_default
from nomad_testkit.baseline.sources.findings import is_clearly_worse
from nomad_testkit.baseline.sources.host import ANYWHERE, INHERITED, UNLIMITED
from nomad_testkit.redaction.words import words

_NOTHING: tuple[Value, ...] = (None, "", [], False, "false", "0s", "null", "None", "default", "dc1", "global")
"""Also what jq and the AWS CLI print for a missing value, and the agents' names for an unset pool or place."""
_DECLARED = words(
    "config unit units limits firewall routes hosts programs files settings role ingress egress instance volumes "
    "scaling balancers resource outputs interface"
)
"""The kinds of facts that follow from what a team has written. The others show whether something works."""


def is_set(value: Value) -> bool:
    """Return whether a value is on, or has content."""
    return value not in _NOTHING


def is_same(old: Value, new: Value) -> bool:
    """Return whether two values are equal, or differ only as two machines or two hosts do."""
    if VARIES in (old, new):
        return is_set(old) and is_set(new)
    return old == new or (str(old).endswith(INHERITED) and str(new).endswith(INHERITED))


def is_loss(section: str, key: str, old: Value, new: Value) -> bool:
    """Return whether a fact's change is a loss; None stands for a fact that a record does not have."""
    kind = kind_of(section)
    if kind in (ERRORS, FINDINGS):
        return new is not None and (old is None or is_clearly_worse(key, old, new))
    if kind == WARNINGS:
        return False
    if kind == REACH:  # a port that is gone from the job's file is no longer meant to be reached
        return old is True and new is False
    if kind == TIMERS:
        # Without a way out many services fail, and how is up to their scripts.
        has_broken = str(new).startswith(CANNOT_RUN) and not str(old).startswith(CANNOT_RUN)
        return has_broken or (old == SUCCEEDS and new not in (None, RUNS_ON))
    if kind == JOBS and isinstance(old, int):
        # The status of a page. A job's file may have changed since, and with it its paths and who may read them.
        return old < HTTPStatus.BAD_REQUEST and isinstance(new, int) and new >= HTTPStatus.INTERNAL_SERVER_ERROR
    if kind == HOST and kind_of(key) == SYSCTL:
        name = key.partition(" ")[2]
        return old is not None and not is_default(SYSCTL, name, old) and (new is None or is_default(SYSCTL, name, new))
    if is_set(old) and not is_set(new):
        # For limits, 0 is a value like any other.
        return kind == CONFIG or new is None or isinstance(new, bool | str | list)
    if isinstance(old, list) and isinstance(new, list):
        if kind == PORTS:
            return ANYWHERE not in new and not set(old) <= set(new)
        return set(new) < set(old)
    # The numbers of a process are its resource limits.
    return kind in (LIMITS, TASK) and _is_much_lower(_number(old), _number(new))


def is_removal(loss: ChangedFact) -> bool:
    """Return whether a loss is less of what a team declares, and neither a malfunction nor an exposure."""
    is_exposure = loss.old in (None, False) or any(item.startswith("is new") for item in loss.items)
    return kind_of(loss.section) in _DECLARED and not is_exposure


def _number(value: Value) -> Value:
    return int(value.removesuffix(INHERITED)) if isinstance(value, str) and value.endswith(INHERITED) else value


def _is_much_lower(old: Value, new: Value) -> bool:
    if isinstance(new, bool) or not isinstance(new, int | float):
        return False
    return old == UNLIMITED or (isinstance(old, int | float) and 2 * new < old)
