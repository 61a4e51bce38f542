"""Show what a deployment needs of this machine or account, and install what is missing."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import click

from nomad_testkit import setup
from nomad_testkit.cli.group import answer, fail_if, json_option, main, say, with_own_options
from nomad_testkit.cli.options import repository_files, settings_of, settings_options
from nomad_testkit.errors import (
    FOUND,
    LATER,
    MISSING,
    PreflightError,
    Requirement,
    TestkitError,
    UsageError,
    full_message,
)
from nomad_testkit.files.disk_space import writable_folder
from nomad_testkit.onboarding.bug_report import bug_report_facts
from nomad_testkit.onboarding.project_needs import on_demand_in_use, project_needs
from nomad_testkit.redaction import redact
from nomad_testkit.settings import AGENTS, Settings
from nomad_testkit.settings.ini_files import IniFiles
from nomad_testkit.targets import requirements
lazy from nomad_testkit.onboarding import smallest_cluster
lazy from nomad_testkit.runs.run import ENVIRONMENT_VARIABLE, state_path
lazy from nomad_testkit.targets.embedded.diagnosis import PRIVILEGED


@main.command(short_help="Show what is missing, and install it.")
@click.option("--fix", is_flag=True, help="Install what is missing, and build what the first deployment would build.")
@click.option("--optional", "with_optional", is_flag=True, help="With --fix: install optional tools too.")
@click.option("--quiet", is_flag=True, help="List only the requirements that are missing.")
@settings_options("target", "region", "terraform", "egress", "provisioning_egress", "trust_images", *AGENTS)
@json_option
def doctor(fix: bool, with_optional: bool, quiet: bool, as_json: bool, **given: Any) -> None:
    """Check the requirements of a deployment, and show how to fix those that are not met.

    The repository's settings decide what is required, such as Packer for nomad_template. If nothing is missing, the
    command tests this machine: it builds the image with the agents unless that is cached, deploys one server and one
    client, and runs a job.

    Attach the output to a bug report. It describes the machine, with versions and paths but without secrets.

    The exit code is 1 if anything required is missing.
    """
    settings = settings_of(given, ini=(ini := repository_files()))
    needs = _examine(settings, ini, fix=fix, optional=with_optional)
    # The URL of a mirror or a proxy may have a password.
    needs = [replace(need, where=redact(need.where), remedy=redact(need.remedy)) for need in needs]
    missing = _missing(needs)
    marks = {FOUND: "ok", LATER: "later", MISSING: "MISSING"}
    lines = []
    for need in missing if quiet else needs:
        mark = "-" if need.optional and need.state == MISSING else marks[need.state]
        where = need.where.replace("\n", "\n" + " " * 11)
        lines.append(f"{mark:8} {need.what}" + (f": {where}" if where else ""))
        if need.remedy and need.state != FOUND:
            lines.append(f"{'':9}{with_own_options(need.remedy)}")
    about = bug_report_facts(settings, ini)
    if not quiet:
        lines += ["", "for a bug report:", *(f"  {name}: {value}" for name, value in about.items())]
    fixes = "`nomad-testkit doctor --fix` installs what it can"
    lines += [*([""] if lines else []), f"{len(missing)} missing; {fixes}" if missing else "everything needed is there"]
    facts = {"ready": not missing, "findings": list(map(_described, needs)), "about": about}
    answer(facts, "\n".join(lines), as_json=as_json)
    fail_if(bool(missing))


def _examine(settings: Settings, ini: IniFiles, *, fix: bool, optional: bool) -> list[Requirement]:
    """List, mend and prove the requirements. An error becomes a finding, unless the settings are at fault."""
    needs: list[Requirement] = []
    try:
        needs = findings(settings, ini)
        if fix:
            try:
                mend(settings, ini, needs, optional=optional)
            finally:
                needs = findings(settings, ini)
    except UsageError:
        raise
    except Exception as error:
        return [*needs, _failure("the set-up of this machine", error)]
    for index, need in enumerate(needs):
        if need.prove and not _missing(needs):
            try:
                needs[index] = need.prove()
            except Exception as error:
                needs[index] = _failure(need.what, error)
    return needs


def _failure(what: str, error: Exception) -> Requirement:

    if isinstance(error, PreflightError):
        lacking = "; ".join(need.what for need in error.missing)
        return Requirement(
            what, "; ".join(need.remedy for need in error.missing), where=f"this machine lacks {lacking}"
        )
    message = full_message(error)
    if not isinstance(error, TestkitError):
        message = f"{type(error).__name__}: {message}"
    remedy = f'see "Troubleshooting" in docs/requirements.md; {PRIVILEGED}; otherwise report a bug with this output'
    return Requirement(what, remedy, where=message)


def _described(one: Requirement) -> dict[str, Any]:
    facts = {"what": one.what, "state": one.state, "where": one.where or None, "fix": one.remedy or None}
    return {**facts, "optional": one.optional}


def _missing(found: Sequence[Requirement]) -> list[Requirement]:
    return [need for need in found if need.state == MISSING and not need.optional]


def findings(settings: Settings, ini: IniFiles) -> list[Requirement]:
    """Check every requirement of the target, of the project, and of commands that need more."""
    used = on_demand_in_use(settings, ini)
    in_use: dict[str, Any] = {"optional": False, "remedy": "installed at first use, or by --fix"}
    needs = [
        *(replace(need, **in_use) if need.package in used else need for need in requirements(settings, progress=say)),
        writable_folder("folder for runs", state_path(), ENVIRONMENT_VARIABLE),
        *project_needs(settings, ini, say),
    ]
    if settings.target != "aws":
        needs.append(smallest_cluster.requirement(settings, say))
    return needs


def mend(settings: Settings, ini: IniFiles, found: Sequence[Requirement], *, optional: bool) -> None:
    """Install and build what is missing. Raises TestkitError with the output of a program that fails."""
    chosen = [need for need in found if need.state != FOUND and (optional or not need.optional)]
    if packages := [need.package for need in chosen if need.package]:
        setup.install(packages)
        chosen = [need for need in findings(settings, ini) if need.state != FOUND and (optional or not need.optional)]
    failures: list[Requirement] = []
    for need in chosen:
        try:
            if need.make is not None:
                need.make()
        except PreflightError as error:  # one tool that cannot be had does not keep back the others
            failures += error.missing
    if failures:
        raise PreflightError(failures)
