"""The units of the numbers that agents and systemd report without one."""

import re

from nomad_testkit.baseline.record import CONFIG, LIMITS, Value, kind_of
from nomad_testkit.baseline.wording import in_words
from nomad_testkit.redaction import HIDDEN

_DURATION = re.compile(
    r"(Interval|Intv|Timeout|TTL|Time|Threshold|Window|Grace|Period|Deadline|Delay|Backoff|Stale|Wait(Bounds)?\.M..)$"
)
_SIZE = re.compile(r"(Bytes|MaxSize|ValueSize|SegmentSize|ReqLen)$")
_SIZE_LIMIT = re.compile(r"memory|size|address space|resident set", re.IGNORECASE)
_MILLISECOND = 10**6
_NANOSECONDS = {"h": 3600 * 10**9, "min": 60 * 10**9, "s": 10**9, "ms": _MILLISECOND}
_BYTES = {"GiB": 1 << 30, "MiB": 1 << 20, "KiB": 1 << 10, "bytes": 1}


def with_unit(section: str, key: str, value: Value) -> str:
    """Return a fact's value for a sentence. It is never rounded, so that different values read differently."""
    if str(value).startswith(HIDDEN.rstrip(")")):
        return re.sub(r"^\(hidden:\w+\)", HIDDEN, str(value))
    text, kind = in_words(value), kind_of(section)
    if not re.fullmatch(r"[1-9][0-9]*", text):
        return text
    number = int(text)
    # Consul writes its durations with units. Some of Nomad's thresholds are counts, and those of Raft may be large.
    is_duration = section == f"{CONFIG} nomad" and _DURATION.search(key) and "SnapshotThreshold" not in key
    if is_duration and number % _MILLISECOND == 0:
        units = _NANOSECONDS
    elif (kind == CONFIG and _SIZE.search(key)) or (kind == LIMITS and _SIZE_LIMIT.search(key)):
        units = _BYTES
    else:
        return text
    return next(f"{number // size} {unit}" for unit, size in units.items() if number % size == 0)
