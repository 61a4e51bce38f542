"""What the hosts of an embedded EC2 only simulated, and so did not test."""

import logging
from collections.abc import Callable, Iterable, Mapping

from nomad_testkit import substitutions
from nomad_testkit.ec2.machines.kernel import record
from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.runs.tags import RUN_TAG, tag_value
from nomad_testkit.targets.base import as_target, find_instances
from nomad_testkit.targets.source import Source
lazy from nomad_testkit.targets.aws.errors import AWS_ERRORS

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


class Simulated:
    """States what the hosts of a run have simulated, each thing once.

    New hosts that belong to no run count too: on the embedded EC2, Packer's has no tags.
    """

    def __init__(self, target: Source, progress: Progress) -> None:
        self._target, self._progress = target, progress
        self._earlier = set(_by_host(target))
        self._stated: dict[str, set[str]] = {}

    def state(self, run_id: str) -> None:
        """Pass what is new since the last call to `substitutions.state`. Never raises."""
        found = _by_kind(self._target, lambda host, run: run == run_id if run else host not in self._earlier)
        for line in _lines({kind: names - self._stated.get(kind, set()) for kind, names in found.items()}):
            substitutions.state(line, self._progress)
        self._stated |= found


def _by_host(target: Source) -> Mapping[str, Mapping[str, Iterable[str]]]:
    ask = getattr(getattr(target, "ec2", None), "simulated", None)
    try:
        return dict(ask()) if ask else {}
    except TestkitError as error:
        logger.warning("what the hosts simulated is unknown: %s", error)
        return {}


def _by_kind(target: Source, counts: Callable[[str, str], bool]) -> dict[str, set[str]]:
    """Merge the records of the hosts that `counts` accepts by their instance id and the id of their run."""
    merged: dict[str, set[str]] = {}
    if not (hosts := _by_host(target)):
        return merged
    try:
        instances = find_instances(as_target(target).client("ec2"))
    except AWS_ERRORS as error:
        logger.warning("what the hosts simulated is unknown: %s", error)
        return merged
    for instance_id, facts in instances.items():
        if counts(instance_id, tag_value(facts.get("Tags", ()), RUN_TAG)):
            for kind, names in hosts.get(instance_id, {}).items():
                merged.setdefault(kind, set()).update(names)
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
