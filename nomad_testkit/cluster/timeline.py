"""When each host of a deployment reached each phase of its boot."""

from collections.abc import Mapping
from dataclasses import dataclass, field

PHASES = ("pending", "booting", "user data", "Consul joined", "Nomad ready")
"""In the order in which a host reaches them; one without Nomad never reaches the last."""
PENDING, BOOTING, USER_DATA, CONSUL_JOINED, NOMAD_READY = PHASES


@dataclass(frozen=True)
class HostTimeline:
    """The phases that one host has reached; `entered` maps them to seconds since the deployment's start.

    >>> HostTimeline("i-1", "servers", "us-east-1a", "172.31.0.4", {"pending": 1.5, "booting": 2.0}).phase
    'booting'
    """

    instance_id: str
    group: str
    zone: str
    private_ip: str
    entered: Mapping[str, float] = field(default_factory=dict)

    @property
    def phase(self) -> str:
        """The last known phase that the host has reached; the record of a later release may have others.

        >>> HostTimeline("i-1", "servers", "us-east-1a", "172.31.0.4", {"booting": 2.0, "dreaming": 3.0}).phase
        'booting'
        """
        return max(filter(PHASES.__contains__, self.entered), key=PHASES.index, default=PENDING)
