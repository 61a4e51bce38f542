"""Where a change was seen."""

from enum import IntEnum, auto

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import CONFIG, CONFIGURATION, JOB_SPECS, ROLE, UNITS, kind_of
from nomad_testkit.baseline.sources.agents import VERSION
from nomad_testkit.baseline.views.cloud import EGRESS, INGRESS
from nomad_testkit.baseline.views.resources import OUTPUTS, RESOURCE, VERSIONS
from nomad_testkit.nightly.differences import IMAGE_FILES, PACKAGES


class Origin(IntEnum):
    """In the order of the closing."""

    AGENT_VERSION = auto()
    OTHER_VERSION = auto()
    AGENT_SETTING = auto()
    USER_DATA = auto()
    JOB = auto()
    GRANT = auto()
    UNIT = auto()
    FILE = auto()
    RESOURCE = auto()
    INTERFACE = auto()
    EFFECT = auto()
    """What the hosts or the cloud report, and nobody has written."""


_BY_SECTION = {
    PACKAGES: Origin.OTHER_VERSION,
    VERSIONS: Origin.OTHER_VERSION,
    UNITS: Origin.UNIT,
    IMAGE_FILES: Origin.FILE,
    OUTPUTS: Origin.EFFECT,
}


def origin_of(change: Difference) -> Origin:
    """Return the origin of a change."""
    kind = kind_of(change.section)
    if change.group == JOB_SPECS:
        return Origin.JOB
    if change.section in _BY_SECTION:
        return _BY_SECTION[change.section]
    if kind == CONFIG:
        return Origin.AGENT_VERSION if change.key == VERSION else Origin.AGENT_SETTING
    if kind in (ROLE, INGRESS, EGRESS):
        return Origin.GRANT
    if kind == RESOURCE:
        return Origin.USER_DATA if "user_data" in change.key else Origin.RESOURCE
    return Origin.INTERFACE if change.group == CONFIGURATION else Origin.EFFECT
