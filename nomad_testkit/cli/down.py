"""Destroy a run: its cluster, or its AMI."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import click

from nomad_testkit.cli.group import answer, json_option, main, plain_progress
from nomad_testkit.cli.lookup import named_run, the_only
from nomad_testkit.errors import NEEDS_ROOT, Ec2Error, TestkitError
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import RUN_TAG
from nomad_testkit.targets.source import is_connected
lazy from nomad_testkit import targets
lazy from nomad_testkit.cli.cloud import contents
lazy from nomad_testkit.deployment import teardown
lazy from nomad_testkit.deployment.teardown import forget_lost
lazy from nomad_testkit.ec2.cut_off import end_cut_off, is_cut_off, living_warden
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.provision.base import provisioner_of
lazy from nomad_testkit.targets import Target, as_target
lazy from nomad_testkit.targets.aws.errors import AWS_ERRORS
lazy from nomad_testkit.targets.embedded.imported import delete_image, imported_images
lazy from nomad_testkit.targets.embedded.target import EmbeddedTarget


@main.command(short_help="Destroy a cluster.")
@named_run
@click.option("--force", is_flag=True, help="Forget a connected cluster even if a fault on it cannot be undone.")
@json_option
def down(name: str | None, force: bool, as_json: bool) -> None:
    """Destroy a run and all its resources.

    NAME (or `--name NAME`) is the run's name or id, and is optional if there is only one run. The command refuses while
    tests or another command are using the run.

    A cluster from `nomad-testkit connect` keeps running: the command undoes any faults that a killed process left on
    it, and removes the connection.
    """
    if name and (outcome := _delete_built(name)):
        answer({"run_id": name, "name": None, "outcome": outcome}, outcome, as_json=as_json)
        return
    run = Run.find(name) if name else the_only(Run.usable())
    if run.is_granted:
        raise TestkitError(f"cannot destroy {run}: {NEEDS_ROOT}")
    called = run.name or None  # the name is gone with the run
    outcome = destroy_run(run, force=force)
    answer({"run_id": run.run_id, "name": called, "outcome": outcome}, outcome, as_json=as_json)


def _delete_built(run_id: str) -> str:
    """Delete the stored AMI that a finished run has built, and say so; empty if there is none."""
    for image in imported_images():
        if image.run_id == run_id and Run.by_id(run_id) is None:
            delete_image(image)
            return f"{run_id} is destroyed: {image.ami_id} is deleted"
    return ""


def destroy_run(run: Run, *, force: bool = False) -> str:
    """Destroy a run, and its embedded EC2 if no other run uses it; return a line that says what happened.

    Raises TestkitError if the run is in use, and TeardownError.
    """
    if (lock := run.held()) is None:
        raise TestkitError(f"{run} is in use: tests are attached to it, or a process deploys it; wait until they end")
    try:
        with plain_progress() as shown:
            return _destroy(run, shown, force=force)
    finally:
        lock.release()


def _destroy(run: Run, say: Progress, *, force: bool) -> str:

    description = run.description()
    if "target" not in description:
        if run.journal.left():
            raise TestkitError(f"{run.folder} names no target, though the run's journal lists resources")
        run.forget()
        return f"{run.run_id} had created nothing"
    if is_connected(description):
        called = str(run)
        tolerated = [TestkitError] if force else []
        with suppress(*tolerated), targets.attach_target(description["target"]) as source:
            provisioner_of(run)(run, source).destroy(say)
        run.forget()
        return f"forgot {called}; the cluster itself runs on: nothing was destroyed"
    gone = None
    try:
        with targets.attach_target(description["target"], any_release=True) as source:
            target = as_target(source)
            provisioner_of(run).announce_teardown(run, say)
            gone = teardown.destroy(run, target=target, progress=say)
            if description.get("kept") and not _has_others(target, description["target"]):
                with suppress(*AWS_ERRORS):  # else the cloud would stay up
                    if isinstance(target, EmbeddedTarget) and (left := contents(target.ec2)) != "nothing":
                        say(f"ending its embedded EC2, which also contains {left}")
                target.end()
    except Ec2Error as error:
        if gone is not None:  # the run is destroyed, but its embedded EC2 did not end
            raise
        # Everything in an embedded EC2 ends with it.
        if (pid := living_warden(description["target"])) and is_cut_off(description["target"]):
            say(f"nobody can reach the embedded EC2 of {run}, which runs on; ending its process {pid}")
            end_cut_off(description["target"])
            forget_lost(run)
            return f"{run.run_id} is destroyed with its embedded EC2"
        forget_lost(run)
        return f"{run.run_id} has ended already ({error})"
    return f"{run.run_id} is destroyed: {len(gone)} resources"


def _has_others(target: Target, described: Mapping[str, Any]) -> bool:
    """Whether other runs are in a target. Those whose record cannot be read are looked for by their tag."""
    unread = {run.run_id for run in Run.every()}
    for run, description in Run.described():
        unread.remove(run.run_id)
        if _identity(description.get("target", {})) == _identity(described):
            return True
    tags = [{"Name": "key", "Values": [RUN_TAG]}, {"Name": "value", "Values": sorted(unread)}]
    return bool(unread) and bool(target.client("ec2").describe_tags(Filters=tags)["Tags"])


def _identity(target: Mapping[str, Any]) -> tuple[Any, ...]:
    """Return what identifies a target in the records of every release."""
    return tuple(target.get(name) for name in ("name", "state_dir", "warden_pid"))
