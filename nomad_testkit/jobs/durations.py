"""Write a duration of Nomad's API as a job file does."""

SECOND = 10**9
_UNITS = {"h": 3600 * SECOND, "m": 60 * SECOND, "s": SECOND, "ms": 10**6, "ns": 1}


def as_duration(nanoseconds: int) -> str:
    """Use the largest unit that needs no rounding.

    >>> [as_duration(seconds * SECOND) for seconds in (0, 90, 300)]
    ['0s', '90s', '5m']
    """
    if not nanoseconds:
        return "0s"
    return next(f"{nanoseconds // size}{unit}" for unit, size in _UNITS.items() if nanoseconds % size == 0)
