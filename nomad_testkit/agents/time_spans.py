"""Time spans, as the agents and their units report them."""

import re


def seconds(span: str) -> float:
    """Parse a time span of systemd or Go.

    >>> seconds("1min 30s"), seconds("1h0m"), seconds("500ms"), seconds("infinity")
    (90.0, 3600.0, 0.5, inf)
    """
    units = {"us": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "min": 60, "h": 3600, "d": 86400, "w": 604800}
    parts = re.findall(r"([\d.]+)(us|ms|min|[smhdw])", span)
    return sum(float(number) * units[unit] for number, unit in parts) if parts else float("inf")
