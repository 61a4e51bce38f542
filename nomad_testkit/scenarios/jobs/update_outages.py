"""Send requests to the services of jobs during their updates, and judge the lost ones by the rollout's rule."""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import Any, Self

from nomad_testkit.jobs.lookups import looked_up_services
from nomad_testkit.jobs.services import group_services, services_of
from nomad_testkit.results.values import value_of
from nomad_testkit.scenarios.jobs import outages
from nomad_testkit.scenarios.jobs.outcome import FAILS, WORKS
lazy from nomad_testkit.cluster.calls import Page
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.scenarios.jobs.rows import Row
lazy from nomad_testkit.scenarios.jobs.sources import JobFile

Json = Mapping[str, Any]

_REMEDY = "Keep enough healthy instances during the update, or accept the outage."


class UpdateTraffic:
    """The requests during a `with` block. `changes` has the row of each base's version, with the branch's file."""

    def __init__(self, cluster: Cluster, changes: Sequence[tuple[Row, JobFile]]) -> None:
        self._cluster, self._stack = cluster, ExitStack()
        self._old = {file.path: row for row, file in changes if file.earlier}
        self._pages: dict[str, Page | None] = {}
        for row, file in changes:
            for name, page in row.before.services.items() if row.before and row.has_worked else ():
                # The new version need not have the page of a check that it no longer has.
                self._pages[name] = page if page and page.path in json.dumps([file.spec, "/"]) else None
        self._services: Mapping[str, outages.Service] = {}

    def __enter__(self) -> Self:
        self._services = self._stack.enter_context(outages.watching(self._cluster, self._pages))
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def judge(self, row: Row) -> None:
        """Add the outages of an updated job's services to its row."""
        source, outcome = row.submission.source, row.before
        if not (row.submission.is_update and source and row.watched and outcome and outcome.state == WORKS):
            return
        old = self._old[source.path]
        assert old.before is not None
        assert old.watched is not None
        moved = looked_up_services(old.watched.spec) & self._services.keys()
        away = {name for name in moved if self._services[name].losses}
        for name in sorted(old.before.services.keys() & {name for name, _ in services_of(row.watched.spec)}):
            lacking = remedies(old.watched.spec, row.watched.spec, name, away - {name}, others_move=bool(moved))
            verdict = outages.judge(name, self._services[name], lacking, "an update")
            if verdict.fails:
                failure = value_of(f"{name} loses requests during its update")
                row.before = replace(outcome, state=FAILS, seen=verdict.text, failures=(failure,), remedy=_REMEDY)
            else:
                row.notes.append(verdict.text)


def remedies(old: Json, new: Json, service: str, fragile: Collection[str], *, others_move: bool) -> list[str]:
    """List what a service lacks to survive an update; `fragile` are those that its job needs, and that were away.

    The strategy of either version is enough: a branch that gives it up causes the outage. How an allocation leaves is
    decided by the old version, which it runs.
    """
    if old["Type"] != "service":
        return ["to be a service job"]
    lacking = [f"{name} to survive it too" for name in sorted(fragile)]
    now = {group["Name"]: group for group in new["TaskGroups"]}
    for group in old["TaskGroups"]:
        for block in (block for name, block in group_services(old, group) if name == service or "${" in name):
            successor = now.get(group["Name"], group)
            new_block = next((one for name, one in group_services(new, successor) if name == service), block)
            if any(_lacks_of_strategy(group, group, block)):
                lacking += _lacks_of_strategy(group, successor, new_block)
            lacking += outages.lacks_to_leave(group, block, others_move=others_move)
    return list(dict.fromkeys(lacking))


def _lacks_of_strategy(running: Json, group: Json, service: Json) -> Iterator[str]:
    update = group.get("Update") or {}
    at_once = update.get("MaxParallel") or 0  # which turns deployments off
    if not (at_once and (update.get("Canary") or running["Count"] > at_once)):
        yield "a canary, or a count above its update block's max_parallel"
    if not service.get("Checks") or update.get("HealthCheck") != "checks":
        yield "a check that its update block waits for"
