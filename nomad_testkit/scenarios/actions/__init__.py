"""Try what a cluster's settings promise. Unlike checks these act on the hosts, so they refuse a connected cluster.

Each function tries its action on all hosts at once. It raises CheckFailed with every host on which the action failed,
and NothingLookedAt if there was nothing to try. The report lists what could not be tried.
"""

from nomad_testkit.scenarios.actions.calls import try_calls
from nomad_testkit.scenarios.actions.certificates import try_handshakes
from nomad_testkit.scenarios.actions.enabled_drivers import require_enabled_drivers
from nomad_testkit.scenarios.actions.reloads import try_reloads
from nomad_testkit.scenarios.actions.tasks import try_tasks_as_nobody
from nomad_testkit.scenarios.actions.writes import try_writes_without_token

__all__ = [
    "require_enabled_drivers",
    "try_calls",
    "try_handshakes",
    "try_reloads",
    "try_tasks_as_nobody",
    "try_writes_without_token",
]
