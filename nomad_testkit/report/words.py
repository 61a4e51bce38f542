"""Format durations, times, the names of tests, and the place of their evidence."""

from collections.abc import Sequence
from datetime import datetime

_BARS = "▁▂▃▄▅▆▇█"


def format_duration(seconds: float | None) -> str:
    """Format a duration in seconds.

    >>> [format_duration(one) for one in (0.04, 3.14, 75, 3725)]
    ['0.04 s', '3.1 s', '1 min 15 s', '1 h 02 min']
    """
    if seconds is None:
        return "unknown"
    if seconds < 0.1:
        return f"{max(seconds, 0):.2f} s"
    if seconds < 59.95:
        return f"{seconds:.1f} s"
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes} min {rest:02} s" if minutes < 60 else f"{minutes // 60} h {minutes % 60:02} min"


def format_time(at: float, pattern: str = "%H:%M:%S") -> str:
    """Format a time, in seconds since the epoch, in the local time zone."""
    return datetime.fromtimestamp(at).astimezone().strftime(pattern)


def short(nodeid: str) -> str:
    """Return a test's name without its file.

    >>> short("tests/test_it.py::TestIt::test_forms[exec]")
    'TestIt::test_forms[exec]'
    """
    return nodeid.partition("::")[2] or nodeid


def sparkline(figures: Sequence[float]) -> str:
    """Draw a series as one line of text.

    >>> sparkline([1, 2, 3, 8]), sparkline([3, 3]), sparkline([])
    ('▁▂▃█', '▁▁', '')
    """
    least, greatest = min(figures, default=0), max(figures, default=0)
    scale = (len(_BARS) - 1) / ((greatest - least) or 1)
    return "".join(_BARS[round((figure - least) * scale)] for figure in figures)


def evidence_line(folder: str) -> str:
    """Return the line of a failed test's section that names the folder with its evidence."""
    return f"evidence: {folder}"
