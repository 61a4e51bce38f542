"""A run's end: on every exit, collect the evidence of a failure, then destroy the run or leave it up."""

import logging
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from nomad_testkit import targets
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.secrets import LOGIN
from nomad_testkit.cluster.shell_environment import shell_environment
from nomad_testkit.cluster.simulated import Simulated
from nomad_testkit.deployment import evidence
from nomad_testkit.deployment.evidence import note_api_failures
from nomad_testkit.deployment.sudo_user import grant_to_sudo_user
from nomad_testkit.ec2.cut_off import living_warden
from nomad_testkit.errors import (
    Ec2Error,
    PreflightError,
    RunEvidence,
    TeardownError,
    TestkitError,
    UsageError,
    full_message,
    note_evidence,
)
from nomad_testkit.events import ClusterEvent, Progress, emit
from nomad_testkit.interrupts import deferred, termination_raises, time_limit
from nomad_testkit.provision.base import provisioner_of
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets.base import Target

logger = logging.getLogger(__name__)


@contextmanager
def new_run(
    settings: Settings,
    hosts: Sequence[Host],
    *,
    target: Target,
    progress: Progress,
    name: str = "",
    simulated: Simulated | None = None,
) -> Iterator[Run]:
    """Yield a new run and destroy what it created on every exit, unless it is left up.

    Evidence of a failure comes from `hosts`, which the caller fills. At the end, `simulated` states what the
    hosts have only simulated. Raise as `deployed`.
    """
    first: BaseException | None = None
    expired = threading.Event()
    simulated = simulated or Simulated(target, progress)
    with termination_raises():
        forget_dead(progress)
        run = Run.new(name)
        lock = run.lock
        folder = settings.artifacts / run.run_id
        try:
            lock.acquire("another process to release the run's lock")
            run.note({"target": dict(target.describe())})
            why = f"the time limit of {run.run_id} has passed ({target.time_limit} s)"
            with time_limit(target.time_limit, why, progress) as expired:
                yield run
        except BaseException as error:
            first = error
            # Bad input leaves no evidence worth collecting.
            if isinstance(error, Exception) and (hosts or not isinstance(error, UsageError | PreflightError)):
                evidence.collect(hosts, folder, target=target, journal=run.journal)
                provisioner_of(run).save_evidence(run, folder)
                note_api_failures(error, folder)
                note_evidence(error, RunEvidence(run.run_id, str(folder.absolute())))
            raise
        finally:
            with deferred(progress):
                for host in hosts:
                    host.close()
                try:
                    simulated.state(run.run_id)
                    keep = None if expired.is_set() else settings.keep
                    _finish(run, first, target=target, keep=keep, progress=progress)
                except Exception as error:
                    evidence.collect(hosts, folder, target=target, journal=run.journal, reachable=False)
                    note_api_failures(error, folder)
                    note_evidence(error, RunEvidence(run.run_id, str(folder.absolute())))
                    raise
                finally:
                    lock.release()


def destroy(run: Run, *, target: Target, progress: Progress) -> list[str]:
    """Destroy everything that a run created, prove it, forget the run, and return what was destroyed.

    Raise TeardownError, and keep the run's folder, if something is left. Raise Ec2Error, and forget the run, if the
    target itself has ended and taken everything with it.
    """
    if reason := target.lost():
        forget_lost(run)
        raise Ec2Error(f"the resources of {run.run_id} ended before they were destroyed: {reason}")
    gone = provisioner_of(run)(run, target).destroy(progress)
    run.forget()
    return gone


def forget_lost(run: Run) -> None:
    """Forget a run whose target has ended and taken its resources with it.

    Raise TeardownError, and keep the run, if the target runs on though it does not answer, or if the run has created
    something outside it.
    """
    if pid := living_warden(run.description().get("target", {})):
        raise TeardownError(
            f"{run}: its embedded EC2 does not answer, but runs on as process {pid}; try again when this machine is "
            f"less busy, or in the container where it was started, or end it with `kill {pid}`"
        )
    provisioner_of(run).require_nothing_outside(run)
    run.forget()


def forget_dead(progress: Progress) -> None:
    """Forget the runs whose processes were killed, and their embedded clouds with them."""
    for run in Run.every():
        try:
            description = run.description()
            # A run without a target may be so new that its process does not hold the lock yet.
            if "target" not in description or description.get("kept") or run.used:
                continue
            with targets.attach_target(description["target"], any_release=True):
                continue  # its cloud is alive, so there may be something to destroy
        except Ec2Error:
            if living_warden(description["target"], wait=False):
                continue  # it may just be ending
            try:
                forget_lost(run)
            except TeardownError as error:
                logger.warning("%s", error)
                continue
            progress(f"forgot {run.run_id}: its process was killed and its embedded EC2 has ended")
        except TestkitError as error:
            logger.warning("%s is left as it is: %s", run.run_id, error)


def _finish(run: Run, first: BaseException | None, *, target: Target, keep: bool | None, progress: Progress) -> None:
    """Destroy a run, or leave it up; with `keep` None it is destroyed even after `Run.leave_up`."""
    try:
        if keep or (keep is not None and first is None and run.description().get("kept")):
            target.keep()
            emit(ClusterEvent(run.run_id, "kept"))
            run.leave_up()
            grant_to_sudo_user(run, target, progress)
            if keep:
                progress(how_to_reach(run, region=target.region))
        else:
            started = time.monotonic()
            provisioner_of(run).announce_teardown(run, progress)
            destroy(run, target=target, progress=lambda line: None)
            seconds = time.monotonic() - started
            emit(ClusterEvent(run.run_id, "destroyed", {"seconds": seconds}))
            progress(f"destroyed {run.run_id} in {seconds:.1f} s")
    except Exception as error:
        if first is None:
            raise
        remedy = f"\nwhat is left: `python -m nomad_testkit down {run.run_id}`" if run.folder.exists() else ""
        first.add_note(f"then the teardown failed: {full_message(error)}{remedy}")


def how_to_reach(run: Run, *, region: str = "us-east-1") -> str:
    """Return shell lines that reach and destroy a cluster that is left up."""
    description = run.description()
    hosts = description.get("hosts", [])
    lines = [f"# {run.run_id} is left up", *shell_environment(description, region=region).lines()]
    if (run.secrets_path / LOGIN).exists():
        lines += [f"python -m nomad_testkit ssh --name {run.run_id} {h['instance_id']}  # {h['group']}" for h in hosts]
    elif hosts:
        options = "-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
        login = f"ssh {options} -i {description['key_path']}"
        for host in hosts:
            port = "" if host["ssh_port"] == 22 else f" -p {host['ssh_port']}"
            user = description.get("ssh_users", {}).get(host.get("image_id"), description["ssh_user"])
            lines.append(f"{login} {user}@{host['address']}{port}  # {host['instance_id']} in {host['group']}")
    lines.append(f"python -m nomad_testkit down {run.run_id}")
    if expires := description.get("expires"):
        lines.append(f"# from {expires} on, `python -m nomad_testkit sweep --expired` destroys it too, on any machine")
    return "\n".join(lines)
