"""Start the jobs that a review has left out, if a changed one may need them in a way that its file does not show."""

import logging
import time
from collections.abc import Sequence
from dataclasses import replace

from nomad_testkit.scenarios.jobs.batches import batches
from nomad_testkit.scenarios.jobs.outcome import FAILS
from nomad_testkit.scenarios.jobs.proof import Proof, prove
from nomad_testkit.scenarios.jobs.rows import Row
from nomad_testkit.scenarios.jobs.submission import Submission
from nomad_testkit.scenarios.jobs.verdicts import ProvedJobs

logger = logging.getLogger(__name__)

PATIENCE = 60.0
"""Seconds for which a job may run without becoming healthy before the others are started."""


class WithLeftOutJobs(ProvedJobs):
    """Jobs that can get the company of `JobOptions.left_out`, once. Those are not judged."""

    def _watch(self, rows: Sequence[Row]) -> None:
        """The others start within the time of the job that may need them, so its deadline passes only once."""
        suspects = [self._proofs[row.submission.name] for row in rows if _is_first_start_of_a_change(row)]
        if not (self._options.left_out and suspects):
            super()._watch(rows)
            return
        proofs, began = [self._proofs[row.submission.name] for row in rows], time.monotonic()
        prove(self._cluster, proofs, self._within, lambda: any(map(_has_run_in_vain, suspects)))
        if not any(map(_may_need_others, suspects)):
            return
        left = self._within - (time.monotonic() - began)
        self._start_left_out()
        for row in rows:
            if self._proofs[row.submission.name].is_given_up:
                self._restart(row)
        unfinished = [self._proofs[row.submission.name] for row in rows]
        prove(self._cluster, [proof for proof in unfinished if not proof.done], max(left, PATIENCE))

    def _start_left_out(self) -> None:
        files = next(batches(self._cluster, self._options.left_out))
        self._options = replace(self._options, left_out=())
        logger.info("jobs: starting %d that were left out, since a job may need one of them", len(files))
        others = ProvedJobs(self._cluster, "", 0, PATIENCE, self._options.only_for(()))
        others.is_reported = True
        self._stack.enter_context(others.running(files)).prove_first()

    def _restart(self, row: Row) -> None:
        """Submit a job anew: Nomad may have given up on it, or wait long before its next try."""
        source = row.submission.source
        assert source is not None
        row.submission.stop()
        row.submission = Submission(self._cluster, source)
        self._submit_all([row])
        if row.before is None:
            self._begin_proof(row)


def _is_first_start_of_a_change(row: Row) -> bool:
    """An update needs no further job, since its earlier version has worked without."""
    source = row.submission.source
    return bool(source and (source.change or source.folder)) and row.before is None and not row.submission.is_update


def _has_run_in_vain(proof: Proof) -> bool:
    return _may_need_others(proof) and proof.seconds_since_first_run >= PATIENCE


def _may_need_others(proof: Proof) -> bool:
    """A job can miss another only once it has started, or reads data."""
    outcome = proof.outcome
    if proof.done or proof.is_settling:
        return False
    return outcome.waits_for_data or (outcome.state == FAILS and proof.has_run)
