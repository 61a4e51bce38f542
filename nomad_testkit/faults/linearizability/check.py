"""The check: clients work during faults, and the checker judges what they saw."""

import logging
import math
import secrets
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import get_args

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import CheckFailed, UsageError
from nomad_testkit.events import Progress
from nomad_testkit.faults.changes import delete_data
from nomad_testkit.faults.injector import Faults
from nomad_testkit.faults.linearizability.checker import LIMIT, Judgement, check_history, get_checker
from nomad_testkit.faults.linearizability.history import Operation, OperationHistory, write_json_lines
from nomad_testkit.faults.linearizability.kv_clients import Reads, read_everything, run_clients
from nomad_testkit.faults.linearizability.sequence import Done, FaultStep, carry_out, steps
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.files.ownership import return_to_caller
from nomad_testkit.files.private import private_folder
from nomad_testkit.runs.run import run_folder
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

logger = logging.getLogger(__name__)

HEAL_WITHIN = 120.0
"""Seconds after the last fault until every server answers again."""
HISTORY, FAULTS, PICTURE = "history.jsonl", "faults.jsonl", "violation.html"
_MOST = 3
"""The most violations that a failure message shows."""


@dataclass(frozen=True)
class Outcome:
    """What was done, and the checker's judgement."""

    seed: int
    seconds: float
    """From the first operation to the last."""
    operations: Sequence[Operation]
    faults: Sequence[Done]
    judgement: Judgement
    folder: Path | None
    """The folder of the history and the faults, if they are kept."""

    @property
    def rate(self) -> float:
        """Operations per second."""
        return len(self.operations) / self.seconds

    @property
    def unknown(self) -> float:
        """The share, from 0 to 1, of operations with an unknown outcome."""
        return sum(operation.outcome == "unknown" for operation in self.operations) / max(1, len(self.operations))

    def __str__(self) -> str:
        verdict = {"ok": "linearizable", "illegal": "not linearizable", "unknown": "undecided"}
        return (
            f"{verdict[self.judgement.verdict]}: {len(self.operations)} operations on {self.judgement.keys} keys in "
            f"{self.seconds:.1f} s ({self.rate:.0f}/s), {self.unknown:.1%} of them unknown, "
            f"{len(self.faults)} faults, seed {self.seed}"
        )


def check_kv(
    cluster: Cluster,
    faults: Faults,
    *,
    seed: int,
    seconds: float,
    sequence: Iterable[FaultStep] | None = None,
    reads: Reads = "consistent",
    artifacts: Path | None = None,
    replay: str = "",
    cache: Cache | None = None,
    progress: Progress = logger.info,
    limit: float = LIMIT,
) -> Outcome:
    """Check that Consul's KV is linearizable during some seconds of faults.

    Three clients of each server get, put, delete and compare-and-set a few keys. `seed` chooses their operations, and
    the faults too unless there is a `sequence`. After the last fault every key is read once more. `reads` is the
    consistency mode of all other reads, of which only ``consistent`` is meant to be linearizable.

    `artifacts` gets a folder with the history, the faults and a picture of a violation. `replay` is the command that
    repeats the check, for the failure message, and `limit` is the checker's time in seconds.

    Raises CheckFailed if the history is not linearizable, cannot be decided in time or proves nothing; UsageError for
    wrong arguments; PreflightError if the checker cannot be built; FaultError if a fault cannot be made or undone;
    WaitTimeout if the cluster does not heal.

    >>> with Faults(cluster) as faults:  # doctest: +SKIP
    ...     print(check_kv(cluster, faults, seed=42, seconds=30))
    linearizable: 8131 operations on 21 keys in 33.5 s (243/s), 0.4% of them unknown, 5 faults, seed 42
    """
    cluster.needs("consul")
    servers = len(cluster.consul_servers)
    if not servers:
        raise UsageError(f"expected Consul servers in {cluster.run_id}, found none that run")
    if reads not in get_args(Reads):
        raise UsageError(f"reads: found {reads!r}; expected one of {', '.join(get_args(Reads))}")
    for name, value in (("seconds", seconds), ("limit", limit)):
        if not (math.isfinite(value) and value > 0):
            raise UsageError(f"{name}: found {value}; expected a number above 0")
    if sequence is not None:
        sequence = tuple(sequence)
        for step in sequence:
            step.check(servers)
    cluster.require_faults_allowed()
    checker = get_checker(cache or Cache(), progress)
    history, done = OperationHistory(), list[Done]()
    with _folder(artifacts, cluster, seed) as folder:
        todo = steps(seed, servers) if sequence is None else sequence
        try:
            _work(cluster, faults, history, done, seed, todo, Deadline.after(seconds), reads)
        finally:
            took = history.now() / 1e9
            history.write(folder / HISTORY)
            write_json_lines(folder / FAULTS, map(asdict, done))
        if nothing := _nothing(history, done, faults_due=sequence != ()):
            raise CheckFailed(f"{nothing}, so nothing is proven{_replaying(replay, seed, seconds)}")
        found = check_history(checker, folder / HISTORY, picture=folder / PICTURE, faults=folder / FAULTS, limit=limit)
        outcome = Outcome(seed, took, history.operations, done, found, folder if artifacts else None)
    progress(str(outcome))
    if found.verdict != "ok":
        lines = [*_wrong(outcome, reads, limit), *_summary(outcome)]
        raise CheckFailed("\n".join(lines) + _replaying(replay, seed, seconds))
    return outcome


def _work(
    cluster: Cluster,
    faults: Faults,
    history: OperationHistory,
    done: list[Done],
    seed: int,
    sequence: Iterable[FaultStep],
    deadline: Deadline,
    reads: Reads,
) -> None:
    servers = cluster.consul_servers
    prefix = f"nomad-testkit/linearizability-{secrets.token_hex(4)}"

    def probe() -> Ok[None] | Pending:
        return Ok(None) if read_everything(servers, history) else Pending(history.operations[-1].error)

    with Repairs() as repairs:
        if not cluster.has("dedicated"):  # also after a failure; on the others the keys then stay for a look
            repairs.plan(f"delete {prefix}", delete_data, cluster, [], prefix=prefix)
        with run_clients(servers, history, prefix=prefix, seed=seed, reads=reads):
            for fault in carry_out(cluster, faults, sequence, deadline, history.now):
                logger.info("%s", fault)
                done.append(fault)
            time.sleep(deadline.remaining())
        wait_until("every server to answer once more", probe, deadline=Deadline.after(HEAL_WITHIN), interval=1)
        cluster.consul.delete_key(prefix, recurse=True)


@contextmanager
def _folder(artifacts: Path | None, cluster: Cluster, seed: int) -> Iterator[Path]:
    """Make a folder for the record, a temporary one without `artifacts`."""
    if artifacts is None:
        # In the run's folder, which is removed even if this process is killed.
        with tempfile.TemporaryDirectory(prefix="linearizability-", dir=run_folder(cluster.run_id)) as name:
            yield Path(name)
        return
    above = private_folder(artifacts / cluster.run_id)
    folder = Path(tempfile.mkdtemp(prefix=f"linearizability-{seed}-", dir=above))
    return_to_caller(folder)
    yield folder


def _nothing(history: OperationHistory, done: Sequence[Done], *, faults_due: bool) -> str:
    """Say why a history proves nothing; empty if it does."""
    answered = [operation for operation in history.operations if operation.outcome == "ok"]
    for what, seen in (
        ("write", any(operation.kind == "put" or operation.done for operation in answered)),
        ("read", any(operation.kind == "get" for operation in answered)),
    ):
        if not seen:
            return f"no {what} of {len(history.operations)} operations was acknowledged"
    return "no fault was made; give more seconds" if faults_due and not done else ""


def _wrong(outcome: Outcome, reads: Reads, limit: float) -> list[str]:
    """Explain in lines why an outcome is a failure."""
    judgement = outcome.judgement
    if judgement.verdict == "unknown":
        left = f"for {len(judgement.undecided)} of {judgement.keys} keys within {limit:g} s"
        said = f"Whether Consul KV is linearizable could not be decided {left}, so nothing is proven"
        return [f"{said}; give the checker more time (limit=)"]
    broken = f"{len(judgement.violations)} of {judgement.keys} keys"
    said = f"Consul KV is not linearizable with {reads} reads: no order of operations explains {broken}."
    by_id = {operation.id: operation for operation in outcome.operations}
    lines = [said, "The fewest operations that contradict each other:"]
    for key, operations in list(judgement.violations.items())[:_MOST]:
        lines += [f"- {key}", *(f"    {by_id[number]}" for number in operations)]
    return lines


def _replaying(replay: str, seed: int, seconds: float) -> str:
    return f"\nTo replay it: {replay or f'--nomad-fault-seed {seed} --nomad-fault-time {seconds:g}'}"


def _summary(outcome: Outcome) -> Iterator[str]:
    """Summarise an outcome in lines, with its faults and its folder."""
    yield str(outcome)
    yield "Faults:"
    yield from (f"- {fault}" for fault in outcome.faults)
    if outcome.folder is not None:
        yield f"History, faults, and a picture of a violation: {outcome.folder.absolute()}"
