"""Create a folder for your own tests: an example, conftest.py, a test and a CI workflow."""

import os
import shlex
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import click

from nomad_testkit.cli.group import answer, json_option, main, say
from nomad_testkit.cli.up import complete_examples
from nomad_testkit.errors import TestkitError
from nomad_testkit.settings.ini_files import OWN_INI, IniFiles, pytest_file, read_keys
from nomad_testkit.words import counted
lazy from nomad_testkit.onboarding.answers import with_answers
lazy from nomad_testkit.onboarding.ci.layout import Layout
lazy from nomad_testkit.onboarding.ci.obstacles import check_workflows
lazy from nomad_testkit.onboarding.job_cluster import FOLDER, declare_anew, names_declared_cluster, settings_for_jobs
lazy from nomad_testkit.onboarding.new_files import NewFiles, new_files
lazy from nomad_testkit.onboarding.obstacles import night
lazy from nomad_testkit.onboarding.obstacles.review import Obstacle, Review, safe
lazy from nomad_testkit.onboarding.obstacles.workspaces import KEY, Workspaces
lazy from nomad_testkit.onboarding.own_requirement import own_requirement
lazy from nomad_testkit.onboarding.repository.builds import ami_architecture
lazy from nomad_testkit.onboarding.repository.settings import RepositorySettings
lazy from nomad_testkit.onboarding.scaffolding import adopt, new_ini, scaffold
lazy from nomad_testkit.onboarding.source_settings import choose_sources
lazy from nomad_testkit.onboarding.value_settings import choose_values
lazy from nomad_testkit.onboarding.workflows import is_set_up
lazy from nomad_testkit.provision.terraform.example import TerraformExample

_INFRASTRUCTURE_KEYS = ("nomad_infrastructure", "nomad_example")


@main.command(short_help="Write the settings and a CI workflow for this repository.")
@click.argument("folder", type=click.Path(path_type=Path, file_okay=False), default=Path())
@click.option(
    "--example",
    metavar="NAME",
    default="nomad-consul-colocated-cluster",
    show_default=True,
    shell_complete=complete_examples,
    help="The bundled example to copy.",
)
@click.option(
    "--ci",
    type=click.Choice(["github", "gitlab", "none"]),
    default="github",
    show_default=True,
    help="The CI system to write a workflow for.",
)
@json_option
def init(folder: Path, example: str, ci: str, as_json: bool) -> None:
    """Set up your own tests in FOLDER, by default the current directory. Nothing is overwritten.

    If FOLDER has Terraform or Packer files for AWS and --example is not given, the command writes a pytest.ini that
    points to them, values for their required variables, a workflow that runs `nomad-testkit nightly`, and one that runs
    `nomad-testkit review` on pull or merge requests. It runs `packer validate` and a `tofu plan` against the embedded
    EC2 if this machine can, and adds the settings that these call for. It then lists the obstacles to the first night
    that need your decision, with the lines to paste. Run it again to see those that remain, or to add a missing review.
    Obstacles do not change the exit code.

    If FOLDER has job files and no hosts on AWS, it writes the same settings and workflows, and declares the clients
    that the jobs ask for in my-cluster/example.toml. It downloads Nomad to parse them, unless this machine has it.
    To have them declared anew, delete that directory.

    Otherwise it copies a bundled example to my-cluster, and writes a test, a workflow, and a conftest.py that deploys
    one server and two clients.

    In each case the job files in FOLDER become the setting nomad_jobs, and the var files of one environment
    nomad_job_var_file. The workflows go to the top of the git repository, and fit its submodules, its files in Git LFS
    and its GitLab pipeline.

    If FOLDER has no requirements.txt, it gets one. That names the URL that nomad-testkit was installed from, or, if CI
    may be unable to reach it, a wheel of this copy in FOLDER.

    An interrupted `init` removes its files; after SIGKILL the next one does, and starts again.
    """
    with new_files(folder) as new:
        found, review, command = _set_up(new, example, ci)
    root = folder.resolve()
    names = [os.path.relpath(path, root) for path in new.paths]
    if review is None:  # a copy of an example is listed as a whole
        names = [FOLDER if name.startswith(f"{FOLDER}/") else name for name in names]
    names = sorted(set(names))
    text = [f"created in {root}:", *(f"  {name}" for name in names)] if names else ["nothing was written"]
    facts: dict[str, object] = {"folder": str(root), "files": names, "requirement": own_requirement().line}
    review = _with_workflows(found, ci, review)
    if found.lines or found.notes:
        facts |= {"example": found.example, "template": found.template, "jobs": found.jobs, "notes": found.notes}
        if found.example:
            text.append(f"infrastructure: {found.example}")
        if found.template:
            text.append(f"template: {found.template}")
        if found.jobs:
            text.append(f"jobs: {', '.join(found.jobs)}")
    if review:
        facts["obstacles"] = [one.describe() for one in review.obstacles]
        facts |= {"validated": review.validated, "not_validated": review.unvalidated}
        text += _shown(review)
    text += [f"note: {note}" for note in found.notes]
    is_blocked = review is not None and any(not one.only_skips for one in review.obstacles)
    command = "nomad-testkit init" if is_blocked else command
    command = f"cd {shlex.quote(str(folder))} && {command}" if folder != Path() else command
    text += [f"next: remove the obstacles above, and check again with: {command}" if is_blocked else f"next: {command}"]
    answer(facts, "\n".join(text), as_json=as_json)


def _set_up(new: NewFiles, example: str, ci: str) -> tuple[RepositorySettings, Review | None, str]:
    """Write the files. Return what was found, the check of the night if there is one, and the command to run next."""
    source, folder, root = click.get_current_context().get_parameter_source, new.folder, new.folder.resolve()
    chosen = source("example") != click.core.ParameterSource.DEFAULT
    found = None if chosen else RepositorySettings.find(root)
    configured = None if chosen else _configured(folder, () if found else _INFRASTRUCTURE_KEYS)
    if configured:
        found = RepositorySettings.existing(root, configured)
        declare_anew(found, configured, say)
        _find_architecture(found)
    elif not chosen and (of_jobs := settings_for_jobs(root, say)):
        found = of_jobs
    elif found:
        if found.example:
            _choose_workspace(found, root / found.example)
        choose_sources(found)
        _find_architecture(found)
        choose_values(found)  # last: the settings cannot be read until the files that it names are written
    else:
        (found := RepositorySettings(root)).add_jobs()
        scaffold(new, example, ci, found)
        return found, None, "pytest"
    ini = None if configured else new_ini(folder)
    keeps_its_ci = configured and source("ci") == click.core.ParameterSource.DEFAULT and is_set_up(folder)
    command = adopt(new, found, None if keeps_its_ci else ci, configured)
    return found, _review_of_night(found, ini, new), command


def _choose_workspace(found: RepositorySettings, folder: Path) -> None:
    """Add the workspace of a small environment to the new settings, if the configuration is written for one."""
    with suppress(TestkitError, OSError):  # it is listed as an obstacle
        if name := Workspaces.of(TerraformExample.of(folder)).clear_choice:
            found.lines += ["# The value of terraform.workspace; the state stays the night's own.", f"{KEY} = {name}"]
            found.notes.append(f"{KEY} is {name}, which seems to be a small environment")


def _find_architecture(found: RepositorySettings) -> None:

    with suppress(TestkitError, OSError):  # it is listed as an obstacle
        ini = found.read()[0] if found.lines else IniFiles.find(found.root)
        found.architecture = ami_architecture(found.root, ini, ini.settings({}, os.environ))


def _review_of_night(found: RepositorySettings, new_ini: Path | None, new: NewFiles) -> Review:
    """Check the night as it is on disk now. Settings that were just written get the answers that are known."""
    check = partial(night.review_night, found.root, say)
    return with_answers(found, new_ini, new, check) if new_ini else check()


def _with_workflows(found: RepositorySettings, ci: str, of_night: Review | None) -> Review | None:
    """Check the workflows too, and add the notes to those of the search.

    Without a night, the obstacles become notes too, and nothing is returned.
    """
    review = of_night or Review(found.root, IniFiles({}))
    if ci != "none":
        check_workflows(review, Layout.of(found.root))
    found.notes += review.notes
    if of_night:
        return review
    for one in review.obstacles:
        remedies = [": ".join([remedy.action, *remedy.lines]) for remedy in one.remedies]
        found.notes.append(safe("; ".join([one.what, *remedies])))
    return None


def _shown(review: Review) -> list[str]:
    obstacles = [one for one in review.obstacles if not one.only_skips]
    lines = [*review.validated, *(f"not validated: {line}" for line in review.unvalidated)]
    if skipping := [one for one in review.obstacles if one.only_skips]:
        lines += [
            "",
            "the first night fails until you provide for these jobs, or accept that they are skipped:",
            "",
            *_numbered(skipping),
        ]
    if not obstacles and (review.unvalidated or not review.is_complete):
        return [*lines, "the other checks passed, but the night may still stop at what was not validated or checked"]
    if not obstacles and review.has_placeholders:
        return [*lines, "the checks passed, but placeholders are left, which the notes list"]
    if not obstacles and skipping:
        return [*lines, "nothing else stops the night"]
    if not obstacles:
        return [*lines, "found no obstacle to the night"]
    lines += [""] if not lines or lines[-1] else []
    return [*lines, f"{counted(len(obstacles), 'obstacle')} to the night:", "", *_numbered(obstacles)]


def _numbered(obstacles: Sequence[Obstacle]) -> list[str]:
    lines: list[str] = []
    for number, one in enumerate(obstacles, 1):
        lines += one.shown(number)
        if lines[-1]:
            lines.append("")
    return lines


def _configured(folder: Path, ignored: Collection[str]) -> Path | None:
    """Return the folder's file that has the settings of a night already."""
    keys = {*_INFRASTRUCTURE_KEYS, "nomad_template", "nomad_builds"} - {*ignored}
    files = [file for file in (pytest_file(folder), folder / OWN_INI) if file and os.path.isfile(file)]  # noqa: PTH113
    return next((file for file in files if keys & (read_keys(file) or {}).keys() or names_declared_cluster(file)), None)
