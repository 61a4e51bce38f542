"""The history of runs: their figures in a file of SQLite, and how the last run differs from earlier ones."""

from nomad_testkit.report.history.last_run import compare_with_history
from nomad_testkit.report.history.store import RunHistory, runs_of

__all__ = ["RunHistory", "compare_with_history", "runs_of"]
