"""The step `suites`: run the bundled suites in one session of pytest."""

from __future__ import annotations

import os
import pickle
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.files.orphans import terminated_if_orphaned
from nomad_testkit.interrupts import interruptible_children
from nomad_testkit.nightly.build import Built
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import SUITE, Project
from nomad_testkit.nightly.request import Request, infrastructure_options
from nomad_testkit.report.model import RunReport
from nomad_testkit.runs.substituted import store_substitutions
from nomad_testkit.scenarios.boot import NO_KVM, NOT_BOOTED
from nomad_testkit.targets.embedded import capacity
from nomad_testkit.targets.embedded.target import EmbeddedTarget

PASSED, FAILED = 0, 1
"""The statuses of pytest that are a verdict."""
_STDERR = 2
_USUAL_SIZES = {"nomad_servers": 3, "nomad_clients": 6}
_SPARE_BYTES = 3 * 2**30
"""For two clouds, and two runs of Terraform with the AWS provider."""


@dataclass(frozen=True)
class Tested:
    """How a session of pytest has ended."""

    status: int
    report: RunReport | None
    """None if it ended before it could write one."""
    interrupted: bool = False

    def require_verdict(self) -> RunReport:
        """Return the report. Raise KeyboardInterrupt or TestkitError if the session came to no verdict."""
        if self.interrupted:
            raise KeyboardInterrupt
        if self.status not in (PASSED, FAILED) or self.report is None:
            raise TestkitError(f"pytest exited with status {self.status}, expected passed or failed tests; see above")
        return self.report


def run_suites(request: Request, project: Project, plan: Plan, built: Built, progress: Progress) -> Tested:
    """Run the plan's suites on what was built."""
    places, start = project.places, built.start
    options = [
        *("-m", " or ".join(plan.suites), "-ra"),
        f"--nomad-report={places.report}",
        f"--junitxml={places.junit}",
        f"--nomad-substitutions={places.artifacts}",
    ]
    if plan.boots_vendor_images:
        options.append("--nomad-source-required")
    if "boot" in plan.suites and not request.suites and not project.settings.boot:
        options.append("--nomad-may-skip=boot")  # nobody asked for it, and the AMI may have no kernel
    if "boot" not in plan.suites and project.settings.target == EmbeddedTarget.name:
        store_substitutions(places.artifacts, [_why_not_booted(request, plan)])
    if built.new:
        options += ami_options("ami", built.amis)
    if not start.is_given:
        options += ami_options("from-ami", start.amis)
        if start.example:
            options.append(f"--nomad-from-infrastructure={start.example}")
        if not request.suites:  # nobody asked for it, and a single server cannot be rolled
            options.append("--nomad-may-skip=rollout")
    # With one server the rollout is skipped, and a worker for it would only cost its start.
    if start and "rollout" in plan.suites and len(plan.suites) > 1 and project.settings.servers != 1:
        if reason := _why_in_turn(project, plan):
            progress(f"the rollout runs before the other suites: {reason}")
        else:
            options += ["--numprocesses=2", "--nomad-apart=rollout"]
    if "compare" in plan.suites:
        options.append(f"--nomad-new-baseline={places.baseline}")
    options += request.session_options()
    if built.baseline:  # last, since the setting may name a file that does not exist yet
        options.append(f"--nomad-baseline={built.baseline}")
    return run_session(options, quiet=request.quiet)


def _why_not_booted(request: Request, plan: Plan) -> str:
    if request.suites or plan.example is None:
        return f"{NOT_BOOTED}: the suite boot has not run"
    return f"{NOT_BOOTED}: {NO_KVM}"


def record_start(request: Request, project: Project, plan: Plan, built: Built, file: Path) -> Tested:
    """Deploy what tonight's rollout would start from, and record how it behaves."""
    start = built.start
    without = dict.fromkeys(("ami", "amis", "from_ami", "from_amis", "from_example"))
    options = replace(request, settings={**request.settings, **without}).session_options()
    options += ami_options("ami", start.amis or built.amis)
    if start.example:
        options += infrastructure_options(start.example)
    if plan.boots_vendor_images:
        options.append("--nomad-source-required")
    # These come last, in place of the user's. The night's session writes its own JUnit XML afterwards.
    options += ["-m", "compare", "-k", "", f"--nomad-new-baseline={file}", f"--nomad-report={project.places.report}"]
    return run_session(["--nomad-accept-losses", *options], quiet=request.quiet)


def ami_options(option: str, amis: Mapping[str, str]) -> list[str]:
    """Return the options that name one AMI, or a set."""
    if "" in amis:
        return [f"--nomad-{option}={amis['']}"]
    return [f"--nomad-{option}s={name}={ami}" for name, ami in amis.items()]


def _why_in_turn(project: Project, plan: Plan) -> str:
    """Return why the rollout cannot run beside the other suites; empty if it can."""
    settings = project.settings
    if settings.target != EmbeddedTarget.name:
        return "two copies of a configuration in one account may need the same names"
    if settings.allow_outside:
        return "two copies of the configuration would act on the same things outside the target"
    if not project.allows_workers:
        return "pytest's options decide on its workers"
    if len(os.sched_getaffinity(0)) < 2:
        return "this machine has one processor"
    # The rollout launches a successor before it terminates a host.
    hosts = 2 * _hosts_of(plan.example) + 2
    memory, inotify = capacity.memory(), capacity.inotify()
    if memory is None or memory.hosts < hosts + _SPARE_BYTES // capacity.HOST_BYTES:
        return "this machine has too little memory for two clusters"
    if inotify is not None and inotify.hosts < hosts:
        return f"two clusters need more {inotify.limit}"
    return ""


def _hosts_of(example: Example | None) -> int:
    """Estimate a cluster's size; of Terraform, only a plan would know it."""
    total = 0
    for role, usual in _USUAL_SIZES.items():
        names = example.size_variables(role) if example else ()
        sizes = [str(example.variables.get(name)) for name in names if example and name]
        total += sum(map(int, sizes)) if sizes and all(map(str.isdecimal, sizes)) else usual
    return total


def run_session(options: Sequence[str], *, quiet: bool) -> Tested:
    """Run pytest on the bundled suites, and wait for its clean-up after Ctrl-C; `quiet` spares standard output."""
    # The file has no name, so nothing is left after SIGKILL, and only the session can write it.
    with tempfile.TemporaryFile() as result:
        command = [sys.executable, "-m", "pytest", "--pyargs", SUITE, f"--nomad-night={result.fileno()}", *options]
        interrupted = False
        with (
            interruptible_children(),
            # In its own session, so that Ctrl-C reaches it once, from here.
            subprocess.Popen(
                command, stdout=_STDERR if quiet else None, start_new_session=True, pass_fds=[result.fileno()]
            ) as process,
            terminated_if_orphaned(process.pid),
        ):
            try:
                process.wait()
            except KeyboardInterrupt:
                interrupted = True
                process.send_signal(signal.SIGINT)
                process.wait()
        result.seek(0)
        try:
            report = pickle.load(result)  # noqa: S301 - the session runs this same code
        except (EOFError, pickle.UnpicklingError):
            report = None
    return Tested(process.returncode, report, interrupted)
