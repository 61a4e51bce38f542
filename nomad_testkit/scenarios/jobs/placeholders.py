"""The keys, variables and secrets that a job waits for: the lines that provide them, and placeholders for them."""

import logging
import threading
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, suppress
from typing import Any

from nomad_testkit import substitutions
from nomad_testkit.errors import AgentApiError, UsageError
from nomad_testkit.jobs.lookups import Datum, data_missed_in, data_named_by, data_read_by
from nomad_testkit.words import short_list
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.operations.vault import Vault

logger = logging.getLogger(__name__)

STAND_IN = "1"
"""The value of all that a test makes up for a job: a number, a word and JSON alike."""
_MOST_SHOWN = 6


class JobData:
    """What jobs read from the cluster. `stack` removes the placeholders."""

    def __init__(self, cluster: Cluster, vault: Vault | None, stack: ExitStack) -> None:
        self._cluster, self._vault, self._stack = cluster, vault, stack
        self._filled: dict[Datum, set[str]] = {}
        """The items of each placeholder."""
        self._users: dict[str, list[Datum]] = {}
        """The placeholders of each job."""
        self._lock = threading.Lock()

    def remedy(self, spec: Mapping[str, Any], event: str) -> str:
        """Return the lines that provide what a job waits for; empty if it waits for none of these."""
        if not (missed := data_missed_in(event, spec)):
            return ""
        # An event names at most three, and a template stops at the first that it misses.
        others = [datum for datum in data_read_by(spec) if datum not in missed and self._is_absent(datum)]
        wanted = [datum for datum in (*missed, *others) if datum.kind == "secret" or self._is_absent(datum)]
        parts = []
        if lines := [datum.remedy for datum in wanted if datum.kind != "secret"]:
            parts.append(f"add {_listed(lines)} to --nomad-job-pre-script")
        if lines := [datum.remedy for datum in wanted if datum.kind == "secret"]:
            parts.append(f"add {_listed(lines)} to the fixture nomad_vault")
        return f"{', and '.join(parts)}, or use --nomad-job-placeholders" if parts else ""

    def fill(self, job: str, data: Iterable[Datum]) -> bool:
        """Give a job a placeholder for each of some data that is absent, and return whether there is a new one."""
        is_new = False
        with self._lock:
            for datum in data:
                with suppress(AgentApiError, UsageError):  # then the job's row has the remedy
                    is_new |= self._fill(datum)
                if datum in self._filled and datum not in self._users.setdefault(job, []):
                    self._users[job].append(datum)
        return is_new

    def placeholders_of(self, job: str) -> list[Datum]:
        """List the placeholders that a job has got."""
        return self._users.get(job, [])

    def unprovided(self, job: str, spec: Mapping[str, Any]) -> list[Datum]:
        """List what a job reads, and the cluster has at most a placeholder for."""
        absent = [datum for datum in data_named_by(spec) if datum in self._filled or self._is_absent(datum)]
        return list(dict.fromkeys([*self.placeholders_of(job), *absent]))

    def _fill(self, datum: Datum) -> bool:
        known = self._filled.get(datum)
        if known is None and not self._is_absent(datum):
            return False
        fields = {*(known or ()), *datum.fields} or {"placeholder"}
        if fields == known:
            return False
        items = dict.fromkeys(sorted(fields), STAND_IN)
        if datum.kind == "key":
            self._cluster.consul.put_key(datum.path, STAND_IN, cas=0)
        elif datum.kind == "variable":
            self._cluster.nomad.in_namespace(datum.namespace).put_variable(datum.path, items)
        elif self._vault:
            self._vault.write(datum.path, **items)
            self._vault.allow(datum.path)
        self._filled[datum] = fields
        if known is None:
            self._stack.callback(self._remove, datum)
            substitutions.state(f"the placeholder {STAND_IN!r} stands in for {datum}", logger.info)
        return True

    def _is_absent(self, datum: Datum) -> bool:
        """Return whether the cluster certainly lacks something. Only the test's own Vault is asked."""
        try:
            if datum.kind == "key":
                return self._cluster.has("consul") and self._cluster.consul.get_key(datum.path) is None
            if datum.kind == "variable":
                return self._cluster.nomad.in_namespace(datum.namespace).variable(datum.path) is None
            if self._vault:
                self._vault.request("GET", datum.path)
        except AgentApiError as error:
            return datum.kind == "secret" and error.status == 404
        return False

    def _remove(self, datum: Datum) -> None:
        try:
            if datum.kind == "key":
                self._cluster.consul.delete_key(datum.path)
            elif datum.kind == "variable":
                self._cluster.nomad.in_namespace(datum.namespace).delete_variable(datum.path)
            elif self._vault:
                self._vault.request("DELETE", datum.path.replace("/data/", "/metadata/", 1))
        except AgentApiError as error:
            logger.warning("the placeholder for %s is left in the cluster: %s", datum, error)


def _listed(lines: list[str]) -> str:
    return short_list([f"`{line}`" for line in lines], _MOST_SHOWN, " and ")
