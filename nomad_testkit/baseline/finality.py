"""Which losses no further wait can undo."""

import re
from collections.abc import Sequence

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.merging import UNIT_FAILURE
from nomad_testkit.baseline.record import ERRORS, TASK, TASK_STARTS, UNITS, kind_of
from nomad_testkit.checks.host_state import has_booted
from nomad_testkit.cluster.host import Host, unit_properties
from nomad_testkit.errors import HostError, NeedsAccess

_UNIT_NAME = re.compile(r"[\w@:.-]+")
"""A key in which the record has replaced or hidden nothing."""


def is_final(loss: Difference, hosts: Sequence[Host]) -> bool:
    """Return whether a loss is certain to last; `hosts` are those of the cluster. In doubt it is not."""
    kind = kind_of(loss.section)
    own = [host for host in hosts if host.instance.group == loss.group]
    if kind == TASK:
        return loss.key == TASK_STARTS  # a probe is started once
    try:
        # Until the boot is over, the user data may install a unit or restart an agent.
        if kind == ERRORS and loss.key != UNIT_FAILURE:  # a unit may recover, but a message stays in its log
            return all(map(has_booted, own))
        if kind == UNITS and _UNIT_NAME.fullmatch(loss.key):
            return all(has_booted(host) and _has_no_unit(host, loss.key) for host in own)
    except HostError, NeedsAccess:
        return False
    return False


def _has_no_unit(host: Host, name: str) -> bool:
    return unit_properties(host, name, "LoadState", sudo=True).get("LoadState") == "not-found"
