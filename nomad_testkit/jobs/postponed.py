"""Keep the job of a failed block for a debugger's prompt, until the test's teardown."""

import sys
from collections.abc import Callable, Iterator

Stop = Callable[[], None]


class PostponedStops:
    """The jobs of one cluster whose blocks an exception has left."""

    def __init__(self) -> None:
        self.at_teardown: Callable[[Stop], None] | None = None
        """Registers a call for the end of the test. The plugin sets it while a failure would lead to a prompt."""
        self._undecided: list[tuple[BaseException, Stop]] = []

    def postpone(self, stop: Stop, error: BaseException) -> bool:
        """Leave a stop for later if a prompt may follow, and return whether it does."""
        if self.at_teardown is None:
            return False
        due = [stop]

        def stop_once() -> None:
            if due:
                due.pop()()

        self.at_teardown(stop_once)
        self._undecided.append((error, stop_once))
        return True

    def stop_caught(self) -> None:
        """Stop the jobs whose exceptions the test has caught: it goes on, and expects them to be gone."""
        raised = list(_under_way())
        for entry in list(self._undecided):
            error, stop = entry
            if not any(error is one for one in raised):
                self._undecided.remove(entry)
                stop()

    def keep(self) -> None:
        """Keep the jobs until the teardown, whatever is done at the prompt."""
        self.at_teardown = None
        self._undecided.clear()


def _under_way() -> Iterator[BaseException]:
    """Yield the exceptions that are being handled, as in a `finally` block."""
    error = sys.exception()
    while error is not None:
        yield error
        error = error.__context__
