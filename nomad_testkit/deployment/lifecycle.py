"""A cluster's life: plan, apply, wait until ready, yield it, destroy it and prove that nothing is left."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from nomad_testkit import targets
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.delivery import deliver
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.secrets import LOGIN, RunSecrets
from nomad_testkit.cluster.shell_environment import shell_environment
from nomad_testkit.deployment import evidence
from nomad_testkit.deployment.boot import Boot
from nomad_testkit.deployment.evidence import evidence_note, note_api_failures
from nomad_testkit.deployment.lifecycle_events import deployment_events, ready_events
from nomad_testkit.deployment.progress import show_boot
from nomad_testkit.deployment.readiness import Readiness
from nomad_testkit.ec2.cut_off import living_warden
from nomad_testkit.errors import Ec2Error, PreflightError, TeardownError, TestkitError, UsageError
from nomad_testkit.events import ClusterEvent, Progress, emit
from nomad_testkit.examples.example import Example
from nomad_testkit.interrupts import deferred, interrupts_kept, termination_raises, time_limit
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.choice import provisioner_for, provisioner_of, seconds_for
from nomad_testkit.provision.tag_in_use import AUTO_JOIN
from nomad_testkit.provision.terraform.deploy import applied_elsewhere, made_by_terraform, save_log
from nomad_testkit.provision.terraform.hosts.credentials import await_credentials
from nomad_testkit.provision.terraform.hosts.login import with_login
from nomad_testkit.provision.terraform.hosts.roles import await_roles
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import EXPIRES_TAG, expiry_tags
from nomad_testkit.settings import Settings
from nomad_testkit.targets import prepare_image
from nomad_testkit.targets.base import Target
from nomad_testkit.targets.key_pair import write_key_pair
from nomad_testkit.targets.network import Instance
from nomad_testkit.wait import Deadline

logger = logging.getLogger(__name__)


@contextmanager
def deployed(
    settings: Settings, example: Example, *, target: Target, progress: Progress, name: str = ""
) -> Iterator[Cluster]:
    """Deploy an example, yield its cluster, and destroy it on every exit.

    On failure, evidence goes to the artifacts folder, and a note of the error names it. With the setting `keep` the
    cluster is left up; after `Run.leave_up` too, unless the block fails. `name` is the user's name for the run. If the
    block has failed, an error of the teardown becomes a note of that failure.

    Raise DeployError, BrokenError or WaitTimeout if the cluster does not become ready, and TeardownError if something
    is left.

    >>> with deployed(settings, example, target=target, progress=print) as cluster:  # doctest: +SKIP
    ...     cluster.require(RaftPeers(3))
    """
    if example.docker:
        prepare_image(target, example)  # its first build does not count for the time limit
    deadline = Deadline.after(seconds_for(example, settings))
    hosts: list[Host] = []
    with new_run(settings, hosts, target=target, progress=progress, name=name) as run:
        boot = Boot(f"{example.name} as {run.run_id}", deadline, say=progress, roles=example.roles)
        with deployment_events(run.run_id, example.name, target, boot.timeline), interrupts_kept():
            cluster = _deploy(run, boot, hosts, example, target=target, settings=settings, progress=progress)
        try:
            with ready_events(cluster):
                yield cluster
        finally:
            hosts[:] = cluster.hosts  # its auto scaling groups may have replaced some


@contextmanager
def new_run(
    settings: Settings, hosts: Sequence[Host], *, target: Target, progress: Progress, name: str = ""
) -> Iterator[Run]:
    """Yield a new run and destroy what it created on every exit, unless it is left up.

    Evidence of a failure comes from `hosts`, which the caller fills. Raise as `deployed`.
    """
    first: BaseException | None = None
    expired = threading.Event()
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
                save_log(run.folder, folder)
                note_api_failures(error, folder)
                error.add_note(evidence_note(run.run_id, folder))
            raise
        finally:
            with deferred(progress):
                for host in hosts:
                    host.close()
                try:
                    keep = None if expired.is_set() else settings.keep
                    _finish(run, first, target=target, keep=keep, progress=progress)
                except Exception as error:
                    evidence.collect(hosts, folder, target=target, journal=run.journal, reachable=False)
                    note_api_failures(error, folder)
                    error.add_note(evidence_note(run.run_id, folder))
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
    gone = provisioner_of(run, target).destroy(progress)
    run.forget()
    return gone


def forget_lost(run: Run) -> None:
    """Forget a run whose target has ended and taken its resources with it.

    Raise TeardownError, and keep the run, if the target runs on though it does not answer, or if Terraform created
    something outside it.
    """
    if pid := living_warden(run.description().get("target", {})):
        raise TeardownError(
            f"{run}: its embedded EC2 does not answer, but runs on as process {pid}; try again when this machine is "
            f"less busy, or in the container where it was started, or end it with `kill {pid}`"
        )
    if left := applied_elsewhere(run.folder):
        raise TeardownError(
            f"{run.run_id}: the embedded EC2 has ended, but Terraform's state lists resources outside it: "
            f"{', '.join(left)}. Its state is below {run.folder}: destroy them, then remove that folder"
        )
    run.forget()


def forget_dead(progress: Progress) -> None:
    """Forget the runs whose processes were killed, and their embedded clouds with them."""
    for run in Run.every():
        try:
            description = run.description()
            # A run without a target may be so new that its process does not hold the lock yet.
            if "target" not in description or description.get("kept") or run.used:
                continue
            with targets.attach_target(description["target"]):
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


def login_user(example: Example, settings: Settings, target: Target, ami: str | None) -> str:
    """Return the user of an imported AMI, unless the settings name one; else the example's."""
    user = None if "ssh_user" in settings.var else target.login_user(ami)
    return user or example.ssh_user


def _deploy(
    run: Run, boot: Boot, hosts: list[Host], example: Example, *, target: Target, settings: Settings, progress: Progress
) -> Cluster:
    progress(f"deploying {boot.title}")
    user = login_user(example, settings, target, settings.ami or example.ami_id)
    if user != example.ssh_user and "ssh_user" in example.declarations:
        example = example.replace(ssh_user=user)
    tags = expiry_tags(target.time_limit)
    key_path = (example.ssh_private_key_file or run.key_path).absolute()
    provisioner = provisioner_for(example, run, target)
    context = Context(run, write_key_pair(run.key_path), target, tags, settings, progress)
    create = provisioner.prepare(example, context)
    secrets = None
    if example.security.wanted:
        secrets = RunSecrets.create(run.secrets_path, example.security, region=target.region)
    deliver_to = partial(deliver, secrets, example.roles, boot.deadline) if secrets else None
    alone = target.time_limit is not None and AUTO_JOIN not in (settings.allow_outside or ())
    with show_boot(progress, boot), Readiness(provisioner, boot, example.roles, deliver_to, alone=alone) as readiness:
        applied = create(boot.deadline, partial(boot.waits, "its resources"))
        example = applied.example
        secrets = with_login(secrets, applied, context)
        boot.ended("resources created; hosts are booting")

        def make(instance: Instance) -> Host:
            host = Host(
                instance,
                address=target.address(instance),
                ssh_user=login_user(example, settings, target, instance.image_id),
                key_path=key_path,
                ssh_port=applied.ssh_ports.get(instance.group, 22),
                secrets=secrets,
            )
            hosts.append(host)
            return host

        if applied.hints is None:
            booted = readiness.await_hosts(applied.hosts, make, applied.capacity_seconds)
        else:
            applied, booted = await_roles(applied, make, readiness, context)
            example = applied.example
        cluster = Cluster(
            run_id=run.run_id,
            target=target,
            hosts=booted,
            roles=example.roles,
            ssh_user=booted[0].ssh.user if booted else user,
            key_path=key_path,
            example=example,
            secrets=secrets,
            outputs=applied.outputs,
            timings=readiness.timings,
            timeline=boot.timeline(),
            expires=tags.get(EXPIRES_TAG),
            sizes=applied.hosts,
            other_groups=applied.others,
            save=lambda changed: run.amend(changed.describe()),
        )
        run.note({**cluster.describe(), "example": example.describe(), "deploying": True})
        await_credentials(cluster, applied, readiness, context)
        readiness.await_agents(cluster)
    cluster = replace(cluster, timeline=boot.timeline())
    run.note({**cluster.describe(), "example": example.describe()})
    return cluster


def _finish(run: Run, first: BaseException | None, *, target: Target, keep: bool | None, progress: Progress) -> None:
    """Destroy a run, or leave it up; with `keep` None it is destroyed even after `Run.leave_up`."""
    try:
        if keep or (keep is not None and first is None and run.description().get("kept")):
            target.keep()
            emit(ClusterEvent(run.run_id, "kept"))
            run.leave_up()
            if keep:
                progress(how_to_reach(run, region=target.region))
        else:
            started = time.monotonic()
            if made_by_terraform(run.folder):
                progress(f"Terraform is destroying the resources of {run.run_id}, which may take minutes")
            destroy(run, target=target, progress=lambda line: None)
            seconds = time.monotonic() - started
            emit(ClusterEvent(run.run_id, "destroyed", {"seconds": seconds}))
            progress(f"destroyed {run.run_id} in {seconds:.1f} s")
    except Exception as error:
        if first is None:
            raise
        remedy = f"\nwhat is left: `python -m nomad_testkit down {run.run_id}`" if run.folder.exists() else ""
        first.add_note(f"then the teardown failed: {error}{remedy}")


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
