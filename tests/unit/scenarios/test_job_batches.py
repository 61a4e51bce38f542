"""Which jobs run together on a machine that cannot hold all of them, and what a full disk does to their verdicts."""

import os
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.scenarios.jobs import batches, machine_room, rounds
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, WORKS, Outcome
from nomad_testkit.scenarios.jobs.rows import Row
from nomad_testkit.scenarios.jobs.sources import JobFile
from nomad_testkit.targets.embedded import capacity

GIB = 2**30
FULL = "Driver Failure: Failed to pull `big:1`: failed to register layer: write /data: no space left on device"


def job(name: str, *looks_up: str, gib: int = 1, count: int = 1, image: str = "", kind: str = "service") -> JobFile:
    task = {
        "Name": "t",
        "Driver": "docker",
        "Config": {"image": image or name},
        "Resources": {"MemoryMB": gib * 1024},
        "Templates": [{"EmbeddedTmpl": f'{{{{ service "{other}" }}}}'} for other in looks_up],
    }
    group = {"Name": "g", "Count": count, "Services": [{"Name": name}], "Tasks": [task]}
    return JobFile(Path(name), spec={"ID": name, "Type": kind, "TaskGroups": [group]})


class Machine:
    """Two clients. Each image unpacks to 1 GiB, and stays until it is removed."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, memory: int = 99, disk: int = 99, kind: str = "ext2/ext3"):
        self.disk, self.kind, self.used = disk, kind, 0
        self.events: list[str] = []
        clients = [SimpleNamespace(run=self._run), SimpleNamespace(run=self._run)]
        self.cluster: Any = SimpleNamespace(has="embedded".__eq__, target=None, nomad_clients=clients)
        monkeypatch.setattr(capacity, "available_memory", lambda: memory * GIB)
        monkeypatch.setattr(os, "process_cpu_count", lambda: 3)
        monkeypatch.setattr(batches, "unpacked_size", lambda *_: GIB)
        monkeypatch.setattr(machine_room, "Registry", lambda _: SimpleNamespace(images=lambda: ["a"] * self.used))

    def _run(self, command: str, **_: object) -> SimpleNamespace:
        if command.startswith("docker image rm") and self.used:
            self.used = 0
            self.events.append("removal")
        return SimpleNamespace(stdout=f"{self.kind} {self.disk - self.used} {GIB}\n")

    def run(self, jobs: list[JobFile]) -> str:
        for batch in batches.batches(self.cluster, jobs):
            self.events.append("".join(job.path for job in batch))
            self.used += len(batch)
        return " ".join(self.events)


FOUR = [job(name) for name in "abcd"]


@pytest.mark.parametrize(
    ("room", "jobs", "expected"),
    [
        pytest.param({}, FOUR, "abcd", id="all fit"),
        pytest.param({"memory": 3}, FOUR, "ab cd", id="memory keeps the images"),
        pytest.param({"disk": 3}, FOUR, "ab removal cd", id="disk"),
        pytest.param({"memory": 3, "disk": 5}, [*FOUR, job("e"), job("f")], "ab cd removal ef", id="late removal"),
        pytest.param({"memory": 6, "kind": "tmpfs"}, FOUR, "ab removal cd", id="images in memory"),
        pytest.param({"disk": 3}, [job(name, image="same") for name in "abcd"], "abcd", id="a shared image"),
        pytest.param({"disk": 3}, [job("a", count=9), job("b")], "a b", id="a copy on each client"),
        pytest.param({"memory": 3}, [job("a", count=2), job("b")], "a b", id="count"),
        pytest.param({"memory": 3}, [job("a", kind="system"), job("b")], "a b", id="system"),
        pytest.param({"memory": 3}, [job("a"), job("b", gib=9), job("c")], "ac b", id="too large alone"),
        pytest.param({"memory": 3}, [job("a", "d"), *FOUR[1:]], "ad bc", id="a lookup"),
        pytest.param({"memory": 3}, [job("a"), job("b", "a"), job("c", "a"), job("d")], "ab c d", id="needed again"),
        pytest.param({}, [job(name) for name in "abcdefghi"], "abcd efgh i", id="time to unpack"),
        pytest.param({"disk": 3}, [replace(FOUR[0], earlier=job("a", image="old")), FOUR[1]], "a b", id="an update"),
        pytest.param({"disk": 3}, [replace(FOUR[0], earlier=job("a")), FOUR[1]], "ab", id="the same image as before"),
        pytest.param({"memory": 3}, [replace(FOUR[0], earlier=job("a", gib=2)), FOUR[1]], "a b", id="a larger base"),
        pytest.param({"memory": 3}, [*FOUR[:2], JobFile(Path("x"))], "abx", id="not parsed"),
    ],
)
def test_as_many_jobs_as_fit_run_together(monkeypatch, room, jobs, expected):
    assert Machine(monkeypatch, **room).run(jobs) == expected


def test_the_hosts_of_an_account_do_not_share_this_machine(monkeypatch):
    machine = Machine(monkeypatch, memory=1)
    machine.cluster.has = "aws".__eq__
    assert machine.run(FOUR) == "abcd"


def judged(monkeypatch, machine, jobs, outcome_of):
    def proved(*_):
        def running(files):
            machine.events.append(names := "".join(sorted(file.path for file in files)))
            machine.used = 1
            rows = [Row(SimpleNamespace(source=file), outcome_of(file.path, names), has_run=True) for file in files]  # type: ignore[arg-type]
            return nullcontext(SimpleNamespace(rows=rows, prove_first=bool))

        return SimpleNamespace(running=running)

    monkeypatch.setattr(rounds, "UpdatedJobs", proved)
    rows: list[Any] = rounds.Rounds(machine.cluster, jobs, 0, JobOptions()).run()
    assert len(rows) == len(jobs)
    return {row.submission.source.path: row.before for row in rows}


def test_a_batch_runs_the_jobs_that_it_needs_and_a_failure_says_that_others_were_absent(monkeypatch):
    jobs = [job("a"), job("b", "a"), job("c", "a")]
    for memory, ran, has_remedy in ((3, ["ab", "ac"], True), (9, ["abc"], False)):
        machine = Machine(monkeypatch, memory=memory)
        outcomes = judged(monkeypatch, machine, jobs, lambda name, _: Outcome(FAILS if name == "c" else WORKS, ""))
        assert machine.events == ran
        assert ("Not all jobs fit this machine" in outcomes["c"].remedy) == has_remedy


def test_jobs_that_fill_the_disk_run_again_in_halves(monkeypatch):
    def outcome_of(name, together):
        if name == "d" or (name == "b" and len(together) > 2):
            return Outcome(FAILS, FULL)
        return Outcome(FAILS, "it cannot write") if name == "c" and len(together) > 2 else Outcome(WORKS, "")

    machine = Machine(monkeypatch)
    outcomes = judged(monkeypatch, machine, FOUR, outcome_of)
    assert " ".join(machine.events) == "abcd removal b removal cd removal d"
    assert [outcomes[name].state for name in "abcd"] == [WORKS, WORKS, WORKS, NOT_JUDGED]
    assert outcomes["d"].seen.startswith("this machine has no room for its images: the disk with /")
    assert "is full; free some space, or set NOMAD_TESTKIT_CACHE" in outcomes["d"].seen


def test_a_task_that_fills_its_own_directory_still_fails():
    assert machine_room.judge_disk(Outcome(FAILS, "Terminated: write secrets/key: no space left on device")) is None
