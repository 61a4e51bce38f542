"""Run suites of tests/suites.toml: ``python suites.py [--tier TIER] [SUITE...] [-- PYTEST_ARGUMENT...]``.

With neither a tier nor a suite, pytest gets only the arguments, after the set-up of the suites that have their paths.
"""

import argparse
import os
import shlex
import signal
import subprocess
import sys
import threading
import time
import tomllib
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NoReturn

from nomad_testkit.files.locks import FileLock

HERE = Path(__file__).parent
OUTCOMES = HERE.parents[1] / ".tox/outcomes"
"""What the third tier remembers; outside the environments, which tox may make anew."""
FRESH_LOCK = HERE.parents[1] / ".tox/fresh.lock"
"""Held while .ci/fresh runs. That has hosts too, and so takes the room of a large suite."""
DOCTOR = ["-m", "nomad_testkit", "doctor", "--fix", "--quiet"]
ROOM, LARGE, SMALL = 4, 2, 1
"""The room for suites with hosts, and how much of it one takes: beside a third large one, the agents would starve."""
AT_ONCE = 3
"""Of the suites with hosts: two processors carry about three clusters. The other suites use the time that is left."""


@dataclass(frozen=True)
class Suite:
    """A table of suites.toml."""

    name: str
    command: str
    """By default, pytest on the folder of its name."""
    tiers: Sequence[str] = ("extensive",)
    """With several, `tier_of` in tests/conftest.py decides which tests each has."""
    main: Sequence[str] = ()
    """Parts of the ids of the tests that the second tier has; the third has the others. Without it, markers decide."""
    install: Sequence[str] = ()
    """Programs and files for `python -m nomad_testkit.setup --install`."""
    packer: bool = False
    hosts: bool = True
    nomads: Sequence[str] = ()
    """The further versions of Nomad that it deploys. The second tier gets the one that it needs at first use."""
    small: bool = False
    """Whether its tests of the second tier have one small cluster at a time. In the third tier, each suite is large."""
    only_cloud: bool = False
    """Whether no other suite with hosts may run beside it. Such suites run first, while those without hosts begin.

    .ci/fresh may: its clouds are in a /run of its own, where no suite sees them.
    """
    alone: bool = False
    """Whether it needs the machine to itself."""
    minutes: int = 180
    """When it is interrupted. This ends a hang, so it allows for a slow and busy machine; CI has an earlier end."""

    def has(self, path: str) -> bool:
        """Return whether it runs tests of a file or folder."""
        given = Path(path.partition("::")[0])
        own = [Path(word) for word in shlex.split(self.command) if word.startswith("tests/")]
        return any(given.is_relative_to(one) or one.is_relative_to(given) for one in own)

    def size(self, tier: str | None) -> int:
        """Return how much room its tests of a tier take."""
        return SMALL if self.small and tier == "integration" else LARGE

    def prepare(self, tier: str | None = None, *, skip_doctor: bool = False) -> None:
        """Install and download what it needs, so that this counts for no time limit of a test."""
        steps = []
        if self.install:
            steps.append(["-m", "nomad_testkit.setup", "--install", *self.install])
        if self.packer:
            steps.append([str(HERE / "own_packer.py")])
        if self.hosts and not skip_doctor:
            steps.append(DOCTOR)
        if tier != "integration":
            steps += [[*DOCTOR, "--nomad-version", version] for version in self.nomads]
        for step in steps:
            if status := subprocess.call([sys.executable, *step]):
                sys.exit(status)

    def options(self, tier: str | None) -> list[str]:
        """Return the options of pytest that select its tests of a tier."""
        if tier and len(self.tiers) > 1:
            return [f"--tier={tier}", *(f"--main={part}" for part in self.main)]
        return []

    def become(self, tier: str | None, arguments: Sequence[str]) -> NoReturn:
        """Replace this process by its session."""
        command = [*shlex.split(self.command), *self.options(tier)]
        if tier == "extensive":
            command += ["-p", "passed_tests", f"--outcomes={OUTCOMES / self.name}.jsonl"]
        if not self.hosts:
            command = [sys.executable, str(HERE / "give_way.py"), *command]
        # Suites do not see each other's runs: tests list all that there are.
        os.environ["NOMAD_TESTKIT_STATE"] = str(Path(sys.prefix, "state", self.name))
        limited = [sys.executable, str(HERE / "time_limit.py"), str(60 * self.minutes)]
        os.execv(sys.executable, [*limited, *command, *arguments])


SUITES = {
    name: Suite(name, **{"command": f"pytest tests/{name}", **table})
    for name, table in tomllib.loads((HERE.parent / "suites.toml").read_text()).items()
}


def is_fresh_running() -> bool:
    """Return whether .ci/fresh runs in this checkout."""
    lock = FileLock(FRESH_LOCK, create=False)
    try:
        return not lock.try_acquire(shared=True)
    except FileNotFoundError:
        return False
    finally:
        lock.release()


class Room:
    """Starts work with hosts in the order in which it is given, each as soon as it fits."""

    def __init__(self, threads: ThreadPoolExecutor) -> None:
        self._threads = threads
        self._free = threading.Semaphore(ROOM)

    def start(self, size: int, work: Callable[[], None]) -> Future[None]:
        """Wait for room, and give it to the work until that ends."""
        for _ in range(size):
            self._free.acquire()
        started = self._threads.submit(work)
        started.add_done_callback(lambda _: self._free.release(size))
        return started


class Runner:
    """Runs suites in processes of their own, and prints each whole when it ends."""

    def __init__(self, options: Sequence[str]) -> None:
        self._options = options
        self._started: list[subprocess.Popen[bytes]] = []
        self._results: dict[str, tuple[int, float]] = {}
        self._interrupted = threading.Event()
        self._printing = threading.Lock()

    def interrupt(self, *_: object) -> None:
        """Interrupt the running suites, and start no other."""
        self._interrupted.set()
        for process in self._started:
            process.send_signal(signal.SIGINT)

    def run(self, suite: Suite) -> None:
        """Run a suite to its end."""
        if self._interrupted.is_set():
            return
        began = time.monotonic()
        command = ["setpriv", "--pdeathsig", "INT", sys.executable, __file__, suite.name, *self._options]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self._started.append(process)
        output, _ = process.communicate()
        self._results[suite.name] = process.returncode, time.monotonic() - began
        with self._printing:
            print(f"==> {suite.name}\n{output.decode(errors='replace')}", flush=True)

    def await_fresh(self) -> None:
        """Wait while .ci/fresh runs."""
        while not self._interrupted.is_set() and is_fresh_running():
            self._interrupted.wait(1)

    def report(self) -> int:
        """Print the seconds of each suite, and return 0 if all have passed."""
        for name, (status, seconds) in self._results.items():
            print(f"  {name}: {'FAILED' if status else 'passed'} in {seconds:.0f} s")
        return int(self._interrupted.is_set() or any(status for status, _ in self._results.values()))


def run_several(suites: Sequence[Suite], tier: str | None, options: Sequence[str]) -> int:
    """Run suites, as many at once as may, and return 0 if all have passed."""
    runner = Runner(options)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, runner.interrupt)
    together = [suite for suite in suites if not suite.alone]
    with ThreadPoolExecutor(AT_ONCE) as with_hosts, ThreadPoolExecutor(1) as without:
        runs = [without.submit(runner.run, suite) for suite in together if not suite.hosts]
        for suite in together:
            if suite.only_cloud:
                runner.run(suite)
        room = Room(with_hosts)
        runs.append(room.start(LARGE, runner.await_fresh))
        sharing = [suite for suite in together if suite.hosts and not suite.only_cloud]
        runs += [room.start(suite.size(tier), partial(runner.run, suite)) for suite in sharing]
        for one in runs:
            one.result()
    for suite in suites:
        if suite.alone:
            runner.run(suite)
    return runner.report()


def main(words: list[str]) -> int:
    """Run what the command line chooses."""
    end = words.index("--") if "--" in words else len(words)
    arguments = words[end + 1 :]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tier", choices=("integration", "extensive", "internet"))
    parser.add_argument("--skip-doctor", action="store_true", help="doctor has just passed on this machine")
    parser.add_argument("names", nargs="*", metavar="SUITE")
    chosen = parser.parse_args(words[:end])
    if unknown := [name for name in chosen.names if name not in SUITES]:
        parser.error(f"found {', '.join(unknown)}, expected some of {', '.join(SUITES)}")

    if not (chosen.tier or chosen.names):
        paths = [os.path.relpath(word) for word in arguments if "tests" in word]
        own = Suite("pytest", "pytest")
        for suite in [one for one in SUITES.values() if any(map(one.has, paths))] or [own]:
            suite.prepare()
        own.become(None, arguments)
    suites = [SUITES[name] for name in chosen.names] or [one for one in SUITES.values() if chosen.tier in one.tiers]
    if len(suites) == 1:
        suites[0].prepare(chosen.tier, skip_doctor=chosen.skip_doctor)
        suites[0].become(chosen.tier, arguments)
    options = ["--tier", chosen.tier] if chosen.tier else []
    # It boots a host, so it runs once for all. If it fails, each suite with hosts repeats it and reports the failure.
    if any(suite.hosts for suite in suites) and subprocess.call([sys.executable, *DOCTOR]) == 0:
        options.append("--skip-doctor")
    return run_several(suites, chosen.tier, [*options, "--", *arguments])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
