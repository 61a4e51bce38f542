"""Tell apart the causes of failures that share an id. Only the outputs do: nothing here is stored or accepted."""

import re
from collections.abc import Iterable

from nomad_testkit.results.of_errors import is_unspecific
from nomad_testkit.results.result import CHECK, ERROR, JOB, STEP, Result, merged

Reason = frozenset[str]
"""What two failures with the same cause have in common; empty if their id says it all."""

_INCIDENTAL = re.compile(r",? after [\d.]+ s( and \d+ tr(y|ies))?| \((and \d+ more|the last of \d+)\)")
_JOB = re.compile(r"<Job [^>]+>")
_SUFFIX = re.compile(r"(?<=[_-])[0-9a-f]{6,}(-[0-9a-f]+)*\b")
_VARYING = re.compile(
    r"(?:[\w.-]+ )?\(i-[0-9a-f]{8,17}[^()]*\)|\bi-[0-9a-f]{8,17}(?: \([\d.]+\))?"  # an instance
    r"|\b\d{4}-\d\d-\d\d[T ][\d:.]+(Z|[+-]\d\d:?\d\d)?|\b\d\d:\d\d:\d\d(\.\d+)?"  # a time
    r"|\b(\d+(\.\d+)? ?(ns|µs|ms|s|min|m|h))+\b|\b\d+ tr(y|ies)\b"
    r"|\b\d+(\.\d+){3}(:\d+)?"  # an address
    r"|\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\b[0-9a-f]{8,}\b|\b0x[0-9a-f]+\b"  # an id
    r"|(?<=\w\[)\d+(?=\])"  # the index of an allocation
)
_HOST = re.compile(r"\b[a-z][\w-]*-\d+\b")
_SEVERAL = re.compile(r"#((, | and )#)+")
_NUMBER = re.compile(r"(?P<code>\b(?:code|status|signal|port):? \d{1,4}\b|\b[1-5]\d\d\b)|\b\d+(\.\d+)*", re.IGNORECASE)
_AGENT_DOWN = re.compile(r"\b(consul|nomad) at \S+ ((?:did not answer|answered 5\d\d): .*)", re.IGNORECASE)


def by_cause(failures: Iterable[Result]) -> list[Result]:
    """Return one result for each id and reason, with all that was found."""
    failures = list(failures)
    # That a subject was better before is no further cause of its failure.
    first = {one.id: one for one in reversed(failures) if not one.is_loss}
    alike: dict[tuple[str, Reason], list[Result]] = {}
    for one in failures:
        reason = reason_of(first.get(one.id, one) if one.is_loss else one)
        alike.setdefault((one.id, reason), []).append(one)
    return [one for some in alike.values() for one in merged(some)]


def reason_of(failure: Result) -> Reason:
    """Return why something has failed, without ids, hosts, times, tries and the random suffixes of jobs."""
    if failure.is_loss:
        return Reason()
    if failure.kind == ERROR:
        return Reason(failure.masked_values)
    if failure.kind == JOB:
        return Reason(value.partition(": ")[2] for value in failure.masked_values)  # before or after a change
    if failure.kind == CHECK:
        # Counts differ between topologies, and while a cluster heals.
        return _agent_down(failure) or Reason(map(_without_counts, _clauses(failure.cause))) | jobs_in(failure)
    if failure.kind == STEP or is_unspecific(failure) or failure.subject.startswith("job-crashed: "):
        return _clauses(failure.cause) | jobs_in(failure)
    return Reason()


def shared_reason(failure: Result) -> Reason:
    """Return the reason of a failure if those with other ids may have it too, and otherwise an empty one."""
    if failure.kind == CHECK:
        return _agent_down(failure)
    if failure.subject.startswith("test-failed: "):  # it is named after its test
        # An error of the user's may tell two things apart by a name that only looks like a host's.
        text = _INCIDENTAL.sub("", f"{failure.cause}\n{failure.details}")
        return Reason([_SUFFIX.sub("#", _VARYING.sub("#", text))])
    return Reason()


def jobs_in(failure: Result) -> frozenset[str]:
    """Return the jobs that a failed check was given, without their random suffixes."""
    return frozenset(_SUFFIX.sub("", job) for job in _JOB.findall(failure.cause))


def _agent_down(failure: Result) -> Reason:
    """An agent that cannot answer fails every check alike, whichever job it is about."""
    found = _AGENT_DOWN.search(failure.cause.partition("; ")[0])
    return _clauses(f"{found[1]} {found[2]}") if found else Reason()


def _clauses(sentence: str) -> Reason:
    """Each clause is about another host or allocation, so their number and order do not matter."""
    text = _VARYING.sub("#", _INCIDENTAL.sub("", sentence))
    text = _HOST.sub("#", _SUFFIX.sub("#", text))
    return Reason(_SEVERAL.sub("#", text).split("; "))


def _without_counts(clause: str) -> str:
    """Mask all numbers but exit codes, statuses and ports.

    >>> _without_counts("2 of 3 run: Exit Code: 1, got 503")
    '# of # run: Exit Code: 1, got 503'
    """
    return _NUMBER.sub(lambda found: found["code"] or "#", clause)
