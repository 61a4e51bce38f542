"""Explain a failed creation of machines by the logs of those that exist: a provisioner may have waited for them."""

import logging
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from nomad_testkit.cluster.groups import group_names, named
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import user_data_failure
from nomad_testkit.cluster.stuck_hosts import stuck_hosts
from nomad_testkit.errors import TestkitError, headline
from nomad_testkit.targets.base import Target
from nomad_testkit.wait import causes_in

logger = logging.getLogger(__name__)

_THREADS = 32


def explain_by_hosts(error: TestkitError, find: Callable[[], Sequence[Host]], target: Target) -> None:
    """Add what the hosts have logged to an error, and a failure of their user data to its cause; never raise."""
    try:
        hosts = find()
        names = group_names([(host.instance_id, host.instance.group) for host in hosts])
        for host in hosts:
            host.rename(names[host.instance_id])
        with ThreadPoolExecutor(_THREADS) as pool:
            failures = dict(zip(hosts, pool.map(user_data_failure, hosts[:_THREADS]), strict=False))
        if failed := [(host, failure) for host, failure in failures.items() if failure is not None]:
            host, first = failed[0]
            error.cause = f"{host.name}: {first.reason}; then {headline(error)}"
            error.causes = named(causes_in(failure for _, failure in failed), names)
        if logs := stuck_hosts([(host.name, host) for host in hosts], target).strip():
            error.add_note(logs)
    except Exception as second:  # it must not hide the failure that it explains
        logger.warning("the hosts' logs cannot be read: %s", second)
