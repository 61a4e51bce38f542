"""Compare the parsed jobs of two records: one difference for each edit. Only a lost service is a loss."""

from collections.abc import Iterator, Sequence

from nomad_testkit.baseline.record import JOB_SPECS, Facts, Group, Record, Value
from nomad_testkit.baseline.views.delta import Delta, diff_of, items_of, unequal
from nomad_testkit.baseline.views.job_facts import BLOCK, STEP, is_same_line, without_checksum
from nomad_testkit.baseline.views.job_services import LOOKS_UP, REGISTERS, SERVICES, Jobs, lost_services

THE_JOB = "the job"
"""The key of the difference for a job that is added or removed."""
FILE, ADDRESS = "its file", "its resource"
"""The keys of a job's origin; it has one of them."""
UNPARSED = "it is not parsed"
"""The key of a checksum of such a job's text. An older record has True instead."""
_NO_SETTINGS = (FILE, ADDRESS, REGISTERS, LOOKS_UP)
_WIDTH = 60
"""Of a value in a sentence."""


def section_of(job: str) -> str:
    """Return the section of a job, given the name of its result."""
    return f"job {job}"


def jobs_in(record: Record) -> Jobs | None:
    """Return the facts of each job; None for a record of release 0.7."""
    group = record.views.get(JOB_SPECS, {}).get(JOB_SPECS)
    return group.sections if group else None


def origin_of(job: Facts) -> str:
    """Return a job's file or resource."""
    return str(job.get(FILE) or job.get(ADDRESS))


def compare_jobs(old: Group, new: Group) -> Iterator[tuple[str, Delta]]:
    """Yield each difference with its section. A night judges the jobs that are gone, by what the repository has."""
    by_origin = {origin_of(facts): facts for facts in old.sections.values()}
    jobs = dict(new.sections)
    for section, facts in sorted(new.sections.items()):
        if UNPARSED in facts and origin_of(facts) in by_origin:  # its own row reports that
            jobs[section] = {**facts, REGISTERS: by_origin[origin_of(facts)].get(REGISTERS)}
        elif section in old.sections and UNPARSED not in {*facts, *old.sections[section]}:
            for delta in _edits(_settings(old.sections[section]), _settings(facts), "", ""):
                yield section, delta._replace(sentence=f"{section}: {delta.sentence}")
        elif section not in old.sections and UNPARSED not in by_origin.get(origin_of(facts), {}):
            yield section, Delta(THE_JOB, None, True, sentence=f"{section} added")
    # The context has what the hosts register themselves.
    yield from ((SERVICES, delta) for delta in lost_services(old.sections, {**jobs, **new.context}))


def is_edited(old: Facts, new: Facts) -> bool:
    """Return whether a job is known to differ from its earlier version."""
    if old.get(UNPARSED) is True:
        return UNPARSED not in new
    if UNPARSED in old or UNPARSED in new:
        return old.get(UNPARSED) != new.get(UNPARSED)
    return any(_edits(_settings(old), _settings(new), "", ""))


def _settings(job: Facts) -> Facts:
    return {key: value for key, value in job.items() if key not in _NO_SETTINGS}


def _edits(old: Facts, new: Facts, path: str, place: str) -> Iterator[Delta]:
    """Compare the contents of a block. `path` begins their keys, and the shorter `place` their sentences."""
    before, now = _children(old), _children(new)
    renamed = _renamed(old, new)
    for step in sorted({*before, *now} - set(renamed.values())):
        earlier = renamed.get(step, step)
        was, value = old.get(earlier), new.get(step)
        kind, _, label = step.partition(" ")
        if earlier != step:
            yield Delta(path + earlier, earlier, step, sentence=f"{place}{earlier} -> {label or 'no name'}")
        elif (was, value) in ((BLOCK, None), (None, BLOCK)):
            verb = "added" if value else "removed"
            yield Delta(path + step, bool(was) or None, bool(value) or None, sentence=f"{place}{step} {verb}")
            continue
        elif change := _change(was, value):
            yield change._replace(key=path + step, sentence=f"{place}{step} {change.sentence}".strip())
        is_only_one = kind in ("group", "task") and sum(one.startswith(f"{kind} ") for one in now) == 1
        inner = place if is_only_one or step in ("network", "resources") else f"{place}{step}{':' if label else ''} "
        yield from _edits(before.get(earlier, {}), now.get(step, {}), path + step + STEP, inner)


def _children(facts: Facts) -> dict[str, dict[str, Value]]:
    """Return the facts within each setting or block at the top."""
    found: dict[str, dict[str, Value]] = {}
    for key, value in facts.items():
        step, _, rest = key.partition(STEP)
        within = found.setdefault(step, {})
        if rest:
            within[rest] = value
    return found


def _renamed(old: Facts, new: Facts) -> dict[str, str]:
    """Return the earlier name of each new block that has most of the content of one that is gone."""
    before, now = _children(old), _children(new)
    gone = [step for step in before if old.get(step) == BLOCK and step not in now]
    added = [step for step in now if new.get(step) == BLOCK and step not in before]
    pairs = [(one, other) for one in gone for other in added if one.partition(" ")[0] == other.partition(" ")[0]]
    distances = {(one, other): len(list(unequal(before[one], now[other]))) for one, other in sorted(pairs)}
    renamed: dict[str, str] = {}
    for one, other in sorted(distances, key=distances.__getitem__):
        is_similar = 2 * distances[one, other] <= len({*before[one], *now[other]})
        if is_similar and other not in renamed and one not in renamed.values():
            renamed[other] = one
    return renamed


def _change(was: Value, value: Value) -> Delta | None:
    """Describe what has happened to a setting, without its key; None if nothing has."""
    before, now = _lines(was), _lines(value)
    if len(before) == len(now) and all(map(is_same_line, before, now, strict=False)):
        return None
    old, new = ("".join(map(without_checksum, lines)) for lines in (before, now))
    is_list = isinstance(was, list) or isinstance(value, list)
    if not is_list and max(len(old), len(new)) <= _WIDTH:
        return Delta("", was, value, sentence=_from_to(old, new))
    removed, added = _without(before, now), _without(now, before)
    if not (removed or added):
        return Delta("", True, True, sentence="reordered")
    if not is_list:
        return Delta("", was, value, parts=diff_of(before, now))
    return Delta("", removed or None, added or None, parts=diff_of(before, now))


def _lines(value: Value) -> list[str]:
    return [value or '""'] if isinstance(value, str) else items_of(value)


def _without(lines: Sequence[str], others: Sequence[str]) -> list[str]:
    left = list(lines)
    for other in others:
        if other in left:
            left.remove(other)
    return left


def _from_to(old: str, new: str) -> str:
    if not (old and new):
        return f"set to {new}" if new else "removed"
    return "changed" if old == new else f"{old} -> {new}"
