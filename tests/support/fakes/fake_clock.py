"""A clock that a test sets."""


class Clock:
    """Returns `now`, which a test sets."""

    now = 1_000_000.0

    def __call__(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds
