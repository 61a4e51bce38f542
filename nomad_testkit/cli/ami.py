"""Build AMIs with Packer, import images, and compare, bisect, list and delete both."""

from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from nomad_testkit.cli.down import destroy_run
from nomad_testkit.cli.group import answer, columns, completing, fail_if, json_option, main, progress, say
from nomad_testkit.cli.lookup import opened_target
from nomad_testkit.cli.options import Duration, SettingValue, not_empty, repository_files, settings_of, settings_options
from nomad_testkit.cli.up import left_up
from nomad_testkit.errors import Ec2Error, TestkitError, UsageError, near_miss
from nomad_testkit.redaction import remember
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import AGENTS, DEPLOYING, EC2_OPTIONS, JOBS, SOURCES
from nomad_testkit.settings.ini_files import KEYS
from nomad_testkit.targets.embedded import imported
lazy from nomad_testkit import targets
lazy from nomad_testkit.amis.diff import diff_amis
lazy from nomad_testkit.amis.export import exported
lazy from nomad_testkit.amis.importing import import_image
lazy from nomad_testkit.amis.recipe import Recipe
lazy from nomad_testkit.nightly.culprit.of_amis import bisect_amis
lazy from nomad_testkit.nightly.request import Request
lazy from nomad_testkit.targets import as_target
lazy from nomad_testkit.targets.embedded.target import EmbeddedTarget

_NOT_FOR_BISECT = ("target", "ami", "amis", "from_ami", "from_amis", "from_example", "ami_for")


@main.group()
def ami() -> None:
    """Build, import, compare, bisect, list and delete AMIs."""


def _assignments(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    """Parse NAME=VALUE; an error shows nothing of it, since it may be a secret."""
    parts = [value.partition("=") for value in values]
    if wrong := [number for number, (name, sign, _) in enumerate(parts, 1) if not (name and sign)]:
        raise click.BadParameter(f"expected NAME=VALUE, found no name in --var number {wrong[0]}", ctx, param)
    remember(*(value for _, _, value in parts))  # also for the evidence of a failure
    return {name: value for name, _, value in parts}


@ami.command("build", short_help="Build an AMI with Packer.")
@click.option(
    "--template",
    type=click.Path(exists=True, path_type=Path),
    help="A Packer template in HCL2 or JSON, or its directory (default: nomad_template, or else the bundled one).",
)
@click.option(
    "--only",
    metavar="GLOB",
    callback=not_empty,
    help="The build to run, if the template has several (default: *.debian-12).",
)
@click.option(
    "--var",
    "variables",
    metavar="NAME=VALUE",
    multiple=True,
    callback=_assignments,
    help="Set a template variable; can be repeated.",
)
@click.option(
    "--var-file",
    "var_files",
    multiple=True,
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Read template variables from an HCL2 or JSON file; can be repeated.",
)
@settings_options("target", "region", "allow_outside", *EC2_OPTIONS, *AGENTS, *SOURCES)
@json_option
def build(
    template: Path | None,
    only: str | None,
    variables: dict[str, str],
    var_files: tuple[Path, ...],
    as_json: bool,
    **given: Any,
) -> None:
    """Build an AMI with Packer, and print its id for `nomad-testkit up INFRASTRUCTURE --ami ID`.

    On the embedded target, the AMI is stored on this machine and is available in every embedded EC2 until
    `nomad-testkit ami delete ID`. With nomad_builds, every build runs and prints NAME=ID for `up --amis`; --only NAME
    chooses one.
    """
    settings = settings_of(given, ini=(ini := repository_files()))
    if settings.target == EmbeddedTarget.name:  # NOMAD_TESTKIT_AMI could select the cloud of an earlier release
        settings = replace(settings, ami=None)
    named, file = ini.get("nomad_template")
    is_own = template is None or any((file.parent / one).resolve() == template.resolve() for one in named)
    if named and not is_own:
        say(f"--template is not the nomad_template of {file.name}, so its nomad_template_* settings do not apply")
    recipes = Recipe.every(ini) if is_own else {"": Recipe(template)}
    if only and "" not in recipes:
        if only not in recipes:
            raise UsageError(f"--only: found no build {only} in nomad_builds; {near_miss(only, recipes)}")
        recipes, only = {"": recipes[only]}, None
    built = {}
    with (
        ExitStack() as stored,
        progress() as shown,
        targets.open_target(settings, progress=shown) as target,
        ExitStack() as builds,
    ):
        for name, recipe in recipes.items():
            files = (*recipe.var_files, *(file.absolute() for file in var_files))
            chosen = replace(recipe, only=only or recipe.only, var_files=files, variables=variables)
            built[name] = builds.enter_context(chosen.built(settings, target=target, progress=shown))
        for made in built.values():  # only a complete set is kept
            if isinstance(target, EmbeddedTarget):
                stored.enter_context(exported(target, made.ami_id, run_id=made.run_id, progress=shown))
            else:
                leave = stored.enter_context(left_up())
                leave(made.run_id)
    facts = {name: {"ami": made.ami_id, "run_id": made.run_id} for name, made in built.items()}
    if "" in built:
        answer(facts[""], built[""].ami_id, as_json=as_json)
    else:
        answer({"amis": facts}, "\n".join(f"{name}={made.ami_id}" for name, made in built.items()), as_json=as_json)


@ami.command("import", short_help="Create an AMI from a directory, archive or disk.")
@click.argument("source", type=click.Path(path_type=Path))
@click.option("--name", required=True, help="The AMI's name in DescribeImages.")
@click.option("--owner", default="", metavar="ACCOUNT", help="The account that owns the AMI (default: the EC2's own).")
@click.option(
    "--user", default="admin", show_default=True, help="The SSH user that cloud-init installs the key pair for."
)
@json_option
def import_(source: Path, name: str, owner: str, user: str, as_json: bool) -> None:
    """Import SOURCE, an image with systemd, sshd and cloud-init, and print the id of the AMI.

    SOURCE is a root directory, a tar archive, an OCI layout or archive, or a raw or qcow2 disk with a root partition.
    The AMI is available in every embedded EC2, including running ones, until `nomad-testkit ami delete ID`.
    """
    with progress() as shown:
        made = import_image(source, name=name, owner=owner, user=user, progress=shown)
    answer(imported.describe_image(made), made.ami_id, as_json=as_json)


@ami.command("list")
@json_option
def list_(as_json: bool) -> None:
    """List the AMIs that were built or imported on this machine."""
    images = [
        {"ami": ami_id, "run_id": run.run_id, **_facts(ami_id, run)} for ami_id, run in imported.built_amis().items()
    ]
    images += [imported.describe_image(image) for image in imported.imported_images()]
    rows = [["AMI", "NAME", "TARGET", "STATE", "RUN"]]
    rows += [[image["ami"], image["name"], image["target"], image["state"], image["run_id"]] for image in images]
    nothing = "found no AMI; create one with `nomad-testkit ami build` or `nomad-testkit ami import`"
    answer({"amis": images}, columns(rows) if images else nothing, as_json=as_json)


def _every_ami() -> list[str]:
    return [*imported.built_amis(), *(image.ami_id for image in imported.imported_images())]


@ami.command(short_help="Show what differs between two AMIs.")
@click.argument("old", type=SettingValue(KEYS["nomad_ami"]), shell_complete=completing(_every_ami))
@click.argument("new", type=SettingValue(KEYS["nomad_ami"]), shell_complete=completing(_every_ami))
@click.option("--all", "whole", is_flag=True, help="Show every difference, not only what fits on one screen.")
@click.option("--user", default="admin", show_default=True, help="The login, unless an AMI was imported with its own.")
@click.option("--old-user", metavar="TEXT", help="The login to OLD, if it is another.")
@settings_options("target", "region", "timeout")
@json_option
def diff(old: str, new: str, whole: bool, user: str, old_user: str | None, as_json: bool, **given: Any) -> None:
    """Show the agents' versions, packages, enabled units and files that differ between OLD and NEW.

    One instance of each is launched without user data, and terminated. Content is shown only where it is known to be
    safe, and the output lists what was not compared. The exit code is 0 whether or not they differ.
    """
    settings = replace(settings_of(given), ami=new)
    with progress() as shown, targets.open_target(settings, progress=shown) as target:
        found = diff_amis(settings, old, new, target=target, progress=shown, ssh_user=user, old_ssh_user=old_user)
    answer(found.describe(), found.text(whole=whole), as_json=as_json)


@ami.command(short_help="Find the change that makes an AMI fail.")
@click.argument("old", type=SettingValue(KEYS["nomad_ami"]), shell_complete=completing(_every_ami))
@click.argument("new", type=SettingValue(KEYS["nomad_ami"]), shell_complete=completing(_every_ami))
@click.argument("pytest_options", nargs=-1, metavar="[-- PYTEST_OPTION...]")
@click.option(
    "--suite", "suites", multiple=True, metavar="MARK", callback=not_empty, help="Run only this suite; can be repeated."
)
@click.option("--time-limit", type=Duration(may_be_zero=False), help="The time limit of the search (default: 10m).")
@settings_options(
    *(name for name in DEPLOYING if name not in _NOT_FOR_BISECT), "example", "timeout", *JOBS, every_aws=False
)
@json_option
def bisect(
    old: str,
    new: str,
    pytest_options: tuple[str, ...],
    suites: tuple[str, ...],
    time_limit: float | None,
    as_json: bool,
    **given: Any,
) -> None:
    """Find the smallest set of changes between OLD and NEW that makes NEW fail, as a red night does.

    Both are AMIs of the embedded target. The suites of `nightly`, without the rollout, run on NEW with the project's
    settings. The first test that fails is then run on mixes of the two AMIs. The exit code is 0 if a culprit is proven.
    """
    request = Request(suites=suites, settings=given, pytest_options=pytest_options, culprit_seconds=time_limit)
    found = bisect_amis(request, old, new, say)
    answer(found.describe(), "\n".join(found.lines()), as_json=as_json)
    fail_if(not found.culprits)


@ami.command(short_help="Delete an AMI.")
@click.argument("ami_id", metavar="AMI", shell_complete=completing(_every_ami))
@json_option
def delete(ami_id: str, as_json: bool) -> None:
    """Delete an AMI that `ami build` or `ami import` created, and its snapshot.

    On AWS, it refuses while an instance, a launch template or a launch configuration uses the AMI.
    """
    if run := imported.built_amis().get(ami_id):
        outcome = destroy_run(run)
    elif image := imported.imported_image(ami_id):
        outcome = f"{ami_id} is deleted"
        if not imported.delete_image(image):
            outcome += "; its files stay while hosts may need them"
    else:
        hint = near_miss(ami_id, _every_ami())
        raise UsageError(f"found no AMI {ami_id!r} that was built or imported on this machine; {hint}")
    answer({"ami": ami_id, "outcome": outcome}, outcome, as_json=as_json)


def _facts(ami_id: str, run: Run) -> dict[str, str]:

    target = str(run.description()["target"].get("name"))
    try:
        with opened_target(run) as opened:
            ec2 = as_target(opened).client("ec2")
            images = ec2.describe_images(Filters=[{"Name": "image-id", "Values": [ami_id]}])["Images"]
    except Ec2Error:
        images = []  # its EC2 has ended
    except TestkitError as error:
        say(f"{ami_id}: {error}")
        return {"name": "", "target": target, "state": "unknown"}
    image = images[0] if images else {"State": "gone"}
    return {"name": str(image.get("Name", "")), "target": target, "state": str(image.get("State", ""))}
