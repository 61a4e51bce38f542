"""What the hosts of an embedded EC2 only simulated, and so did not test."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping

from nomad_testkit import substitutions
from nomad_testkit.ec2.machines.kernel import record
from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.targets.source import Source

logger = logging.getLogger(__name__)

_HEADINGS = {
    record.SYSCTLS: "sysctls only simulated, not tested",
    record.SYS_FILES: "writes to /sys only simulated, not tested",
    record.LIMITS: "raised limits only simulated, not tested",
    record.SWAP: "swap only simulated, not tested",
    record.COMMANDS: "commands only simulated, not tested",
    record.MODULES: "modprobe only simulated, with modules that the image's kernel has",
    record.UNKNOWN_MODULES: "modprobe only simulated, not tested (the image has no kernel)",
    record.UNAVAILABLE: "this machine cannot simulate",
}
_SHOWN = 12


def simulated(target: Source, run_id: str) -> list[str]:
    """Return one line for each kind of simulation, over all hosts that a run has had; none on AWS. Never raises."""
    return _lines(_by_kind(target, run_id))


class Simulated:
    """States what the hosts of a run have simulated, each thing once."""

    def __init__(self, target: Source, progress: Progress) -> None:
        self._target, self._progress = target, progress
        self._stated: dict[str, set[str]] = {}

    def state(self, run_id: str) -> None:
        """Pass what is new since the last call to `substitutions.state`. Never raises."""
        found = _by_kind(self._target, run_id)
        for line in _lines({kind: names - self._stated.get(kind, set()) for kind, names in found.items()}):
            substitutions.state(line, self._progress)
        self._stated |= found


def _by_kind(target: Source, run_id: str) -> dict[str, set[str]]:
    from nomad_testkit.targets.aws.errors import AWS_ERRORS

    merged: dict[str, set[str]] = {}
    try:
        ask = getattr(getattr(target, "ec2", None), "simulated", None)
        if hosts := ask() if ask else {}:
            for instance in target.instances(run_id):
                for kind, names in hosts.get(instance.instance_id, {}).items():
                    merged.setdefault(kind, set()).update(names)
    except (*AWS_ERRORS, TestkitError) as error:
        logger.warning("what the hosts of %s simulated is unknown: %s", run_id, error)
    return merged


def _lines(found: Mapping[str, Iterable[str]]) -> list[str]:
    kinds = [*_HEADINGS, *sorted(found.keys() - _HEADINGS.keys())]  # a later release's cloud may have more
    listed = {kind: sorted(found.get(kind, ())) for kind in kinds}
    return [
        f"{_HEADINGS.get(kind, f'{kind} only simulated')}: {_some(names)}" for kind, names in listed.items() if names
    ]


def _some(names: list[str]) -> str:
    more = len(names) - _SHOWN
    return ", ".join(names) if more <= 1 else f"{', '.join(names[:_SHOWN])} and {more} more"
