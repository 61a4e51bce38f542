"""Keep the clean-up after a failure from waiting, job after job, for a leader that does not come."""

from collections.abc import Callable

from nomad_testkit.errors import WaitTimeout
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

ELECTION_SECONDS = 30.0


class LostQuorum:
    """Remembers that a cluster has elected no leader after a failure, until it has one again."""

    def __init__(self, has_leader: Callable[[], bool]) -> None:
        self._has_leader = has_leader
        self._is_lost = False

    def look(self) -> None:
        """After a failure, give the servers the time of an election, unless they have had it."""

        def probe() -> Ok[None] | Pending:
            return Ok(None) if self._has_leader() else Pending("no server knows one")

        if not self.persists():
            try:
                wait_until("a leader to clean up with", probe, deadline=Deadline.after(ELECTION_SECONDS))
            except WaitTimeout:
                self._is_lost = True

    def persists(self) -> bool:
        """Return whether `look` has found no leader, and there is still none."""
        self._is_lost = self._is_lost and not self._has_leader()
        return self._is_lost
