"""Retry a call until AWS has caught up with an earlier one."""

from collections.abc import Callable

from nomad_testkit.targets.aws.errors import as_probe, is_in_use, is_not_found, is_transient
from nomad_testkit.wait import Deadline, wait_until

SECONDS = 120.0
INTERVAL = 0.2


def patiently[T](call: Callable[[], T]) -> T:
    """Retry an idempotent call while a new resource is not found, a freed one is in use, or the error is transient.

    Raise boto3's last error after SECONDS, and any other at once.
    """
    deadline = Deadline.after(SECONDS)
    probe = as_probe(call, deadline, lambda error: is_not_found(error) or is_in_use(error) or is_transient(error))
    # With a later deadline of its own, so that the probe's error comes first.
    return wait_until("AWS to catch up", probe, deadline=Deadline.after(2 * SECONDS + 60), interval=INTERVAL, longest=5)
