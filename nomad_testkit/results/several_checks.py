"""Give each check of a `require` its own part of the error, which has one first line for all that failed."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from nomad_testkit.results.result import CHECK, Result
from nomad_testkit.results.values import value_of

_AND_MORE = re.compile(r" \(and \d+ more\)$")
_CHECK = re.compile(r"^- (?P<check>.+)\n +wanted: .*\n +seen: +(?P<seen>.*)(?:\n(?!- |Blocked conn).*)*", re.MULTILINE)
_BEFORE_LOG = re.compile(r"(; (its journal|/\S+) ends)?:$")


def with_own_causes(results: Sequence[Result], headline: str, details: str) -> list[Result]:
    """Give results their causes and details; an empty list unless the error lists a check for each of them."""
    listed = list(_CHECK.finditer(details))
    if not (listed[1:] and _AND_MORE.search(headline) and headline.startswith(listed[0]["check"].partition("(")[0])):
        return []
    for_all = details[listed[-1].end() :]
    found = []
    taken: set[tuple[str, int]] = set()
    for result in results:
        fitting = [item for item in listed if _fits(item, result)]
        if result.cause or not fitting:
            return []
        # One kind of check may have seen the same of two jobs.
        item = next((one for one in fitting if (result.id, one.start()) not in taken), fitting[-1])
        taken.add((result.id, item.start()))
        cause = f"{item['check']}: {_BEFORE_LOG.sub('', item['seen'])}"
        if item is listed[0]:
            cause = _AND_MORE.sub("", headline)
        found.append(replace(result, cause=cause, details=f"{item[0]}{for_all}", is_one_of_several=True))
    return found


def _fits(item: re.Match[str], result: Result) -> bool:
    is_named = result.kind != CHECK or value_of(item["check"]).startswith(result.subject.partition(" ")[0])
    return is_named and value_of(item["seen"]) == result.seen
