"""Tell a host that cannot join because of QEMU's limits from one that is at fault itself."""

from collections.abc import Sequence

from nomad_testkit.errors import Cause
from nomad_testkit.scenarios.boot import in_effect
from nomad_testkit.scenarios.boot.observation import Observation
from nomad_testkit.scenarios.boot.progress import NO_ADDRESS

_OF_A_MISSING_DEVICE = (in_effect.MOUNT, in_effect.SWAP, in_effect.UNIT, in_effect.NOT_TESTED)
"""The findings that a missing volume or second interface can cause."""


def excuse(seen: Observation, causes: Sequence[Cause], unsupported: Sequence[str], *, needs_ena: bool) -> str:
    """Return what a host may have needed to join, and only a container or EC2 has; empty if it is at fault itself.

    `unsupported` lists the volumes and interfaces that it was given, and does not have.
    """
    if any(cause.kind == NO_ADDRESS for cause in causes):
        # The first interface is never among the missing ones.
        files = seen.lines("ena-only")
        return f"{files[0]} configures only interfaces with the driver ena, which QEMU lacks" if files else ""
    if any(one.rule not in _OF_A_MISSING_DEVICE for one in in_effect.findings(seen, needs_ena=needs_ena)):
        return ""
    return "; ".join(unsupported)
