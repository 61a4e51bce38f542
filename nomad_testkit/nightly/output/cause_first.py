"""Begin a failure with its cause. An error has it last: after the check, the host, the unit and a chain of calls."""

import re
from collections.abc import Sequence

from nomad_testkit.cluster.groups import group_in
from nomad_testkit.errors import stable
from nomad_testkit.results.result import DEFECT, Result
from nomad_testkit.words import in_a_row, short_list

_WHAT_FAILS = {
    r"(?:agent|unit)-failed: (?P<name>\S+): (?P<reason>.+)": "{name} fails",
    r"job-crashed: (?P<name>.+?): task \S+: (?P<reason>.+)": "job {name} crashes",
    r"user-data-failed: (?P<reason>.+)": "the user data fails",
}
"""By the subject of a defect."""
_HOST_ID = re.compile(r"(?<=\d) \(i-[0-9a-f]{8,17}\b[^()]*\)")
_NAMED_HOST = re.compile(r"(?!i-[0-9a-f]{8}).+-\d+")
_EARLY = 80
"""A cause that begins within so many characters is read at a glance."""


def cause_first(sentence: str, results: Sequence[Result]) -> str:
    """Return the sentence of some results without the ids of named hosts, and with a known defect at its beginning."""
    sentence = _HOST_ID.sub("", sentence)
    for defect in (one for one in results[:1] if one.kind == DEFECT):
        for pattern, what in _WHAT_FAILS.items():
            if found := re.fullmatch(pattern, defect.subject):
                hosts = f" on {_where(defect.hosts)}" if defect.hosts else ""
                return _reordered(sentence, what.format_map(found.groupdict()) + hosts, found["reason"])
    return sentence


def _where(hosts: Sequence[str]) -> str:
    """Name one host, or the groups of several: a night has two clusters, whose hosts have the same names."""
    if len(hosts) > 1 and all(map(_NAMED_HOST.fullmatch, hosts)):
        return in_a_row(sorted(set(map(group_in, hosts))))
    return short_list(hosts, 2)


def _reordered(sentence: str, what: str, reason: str) -> str:
    links = sentence.split(": ")
    starts = [at for at in range(len(links)) if _bare(reason) in _bare(": ".join(links[at:]))]
    if not starts:
        return f"{what} ({reason}): {sentence}"
    if len(": ".join(links[: starts[-1]])) <= _EARLY:
        return sentence
    # The link before an error is commonly the call that has failed, and the first one is what was being tested.
    return f"{what}: {': '.join(links[max(starts[-1] - 1, 1) :])} (seen in: {links[0]})"


def _bare(text: str) -> str:
    return re.sub(r"\W", "", stable(text))
