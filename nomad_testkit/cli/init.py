"""Create a folder for your own tests: an example, conftest.py, a test and a CI workflow."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from nomad_testkit.cli.group import answer, json_option, main, say
from nomad_testkit.cli.own_requirement import own_requirement
from nomad_testkit.cli.up import complete_examples
from nomad_testkit.errors import TestkitError, UsageError, near_miss
from nomad_testkit.files.ownership import inherit_owner, user_folder
from nomad_testkit.settings.ini_files import OWN_INI, IniFiles, pytest_file, read_keys, refuse_foreign

if TYPE_CHECKING:
    from nomad_testkit.cli.obstacles.review import Review
    from nomad_testkit.cli.repository.settings import RepositorySettings

CI = {
    "github": ("github-actions.yml", ".github/workflows/nomad.yml"),
    "gitlab": ("gitlab-ci.yml", ".gitlab-ci.yml"),
}
"""Each workflow's file in the bundled folders own-tests and nightly, and its place in a repository."""
_INFRASTRUCTURE_KEYS = ("nomad_infrastructure", "nomad_example")
_NIGHTLY = "nomad-testkit nightly"
_INCLUDED = ".gitlab/nomad.yml"
"""The place of GitLab's job, if the usual one is taken."""
_SIZES = "num_servers=1, num_clients=2"
"""What the bundled conftest.py changes of an example whose servers run both agents."""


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
    type=click.Choice([*CI, "none"]),
    default="github",
    show_default=True,
    help="The CI system to write a workflow for.",
)
@json_option
def init(folder: Path, example: str, ci: str, as_json: bool) -> None:
    """Set up your own tests in FOLDER, by default the current directory. Nothing is overwritten.

    If FOLDER has Terraform or Packer files for AWS and --example is not given, the command writes a pytest.ini that
    points to them, and a workflow that runs `nomad-testkit nightly`. It then lists the obstacles to the first night,
    with the lines to paste, and the errors of `tofu validate` and `packer validate` if this machine can run them. Run
    it again to see those that remain. Obstacles do not change the exit code.

    Otherwise it copies a bundled example to my-cluster, and writes a test, a workflow, and a conftest.py that deploys
    one server and two clients.

    In both cases the job files in FOLDER become the setting nomad_jobs.

    If FOLDER has no requirements.txt, it gets one with the source that nomad-testkit was installed from.
    """
    from nomad_testkit.cli.repository.settings import RepositorySettings

    source, root = click.get_current_context().get_parameter_source, folder.resolve()
    chosen = source("example") != click.core.ParameterSource.DEFAULT
    found = None if chosen else RepositorySettings.find(root)
    configured = None if chosen else _configured(folder, () if found else _INFRASTRUCTURE_KEYS)
    if configured:
        found = RepositorySettings.existing(root, configured)
        if source("ci") == click.core.ParameterSource.DEFAULT and _is_set_up(folder):
            ci = "none"
    elif found and found.example:
        _choose_workspace(found, root / found.example)
    is_nightly = found is not None
    if found:
        written, command = adopt(folder, found, ci, configured)
    else:
        (found := RepositorySettings(root)).add_jobs()
        written, command = scaffold(folder, example, ci, _job_settings(folder, found)), "pytest"
    names = [str(path.relative_to(folder)) for path in written]
    text = [f"created in {root}:", *(f"  {name}" for name in names)] if names else ["nothing was written"]
    requirement = own_requirement()
    facts: dict[str, object] = {"folder": str(root), "files": names, "requirement": requirement.line}
    review = _review(found) if is_nightly else None
    if found.lines or found.notes:
        facts |= {"example": found.example, "template": found.template, "jobs": found.jobs, "notes": found.notes}
        if found.example:
            text.append(f"infrastructure: {found.example}")
        if found.template:
            text.append(f"template: {found.template}")
        if found.jobs:
            text.append(f"jobs: {', '.join(found.jobs)}")
        text += [f"note: {note}" for note in found.notes]
    if names and "requirements.txt" not in names:
        text += [f"requirements.txt is unchanged; it needs this line, not the bare name: {requirement.line}"]
    if names and requirement.warning:
        click.echo(f"warning: requirements.txt: {requirement.warning}", err=True)
    if review:
        facts["obstacles"] = [one.describe() for one in review.obstacles]
        facts |= {"validated": review.validated, "not_validated": review.unvalidated}
        text += _shown(review)
    command = f"cd {shlex.quote(str(folder))} && {command}" if folder != Path() else command
    text += [f"next: {command}"]
    answer(facts, "\n".join(text), as_json=as_json)


def _choose_workspace(found: RepositorySettings, folder: Path) -> None:
    """Add the workspace of a small environment to the new settings, if the configuration is written for one."""
    from nomad_testkit.cli.obstacles.workspaces import KEY, Workspaces
    from nomad_testkit.provision.terraform.example import TerraformExample

    with suppress(TestkitError, OSError):  # it is listed as an obstacle
        if name := Workspaces.of(TerraformExample.of(folder)).clear_choice:
            found.lines += ["# The value of terraform.workspace; the state stays the night's own.", f"{KEY} = {name}"]
            found.notes.append(f"{KEY} is {name}, which seems to be a small environment")


def _review(found: RepositorySettings) -> Review:
    """Check the night under the settings that are on disk now, and add the notes to those of the search."""
    from nomad_testkit.cli.obstacles.night import review_night

    review = review_night(found.root, say)
    found.notes += review.notes
    return review


def _shown(review: Review) -> list[str]:
    obstacles = review.obstacles
    lines = [*review.validated, *(f"not validated: {line}" for line in review.unvalidated)]
    if not obstacles and (review.unvalidated or not review.is_complete):
        return [*lines, "the other checks passed, but the night may still stop at what was not validated or checked"]
    if not obstacles:
        return [*lines, "found no obstacle to the night"]
    noun = "obstacles" if len(obstacles) > 1 else "obstacle"
    lines += ["", f"{len(obstacles)} {noun} to the night:", ""]
    for number, one in enumerate(obstacles, 1):
        lines += one.shown(number)
        if lines[-1]:
            lines.append("")
    return [*lines, "`nomad-testkit init` lists those that remain."]


def _configured(folder: Path, ignored: Collection[str]) -> Path | None:
    """Return the folder's file that has the settings of a night already."""
    keys = {*_INFRASTRUCTURE_KEYS, "nomad_template", "nomad_builds"} - {*ignored}
    files = [file for file in (pytest_file(folder), folder / OWN_INI) if file and os.path.isfile(file)]  # noqa: PTH113
    return next((file for file in files if keys & (read_keys(file) or {}).keys()), None)


def _is_set_up(folder: Path) -> bool:
    """Return whether a workflow or requirements.txt shows that the command has run here before."""
    for name in (*(place for _, place in CI.values()), _INCLUDED, "requirements.txt"):
        with suppress(OSError):
            if re.search("nomad[-_]testkit", (folder / name).read_text(errors="replace")):
                return True
    return False


def adopt(folder: Path, found: RepositorySettings, ci: str, configured: Path | None = None) -> tuple[list[Path], str]:
    """Write the settings and the nightly workflow of a repository; list them, and return the command that they run.

    If it is `configured` already, only a missing workflow is written.
    """
    from nomad_testkit.modules.bundle import examples_dir

    # A pytest.ini would hide the repository's own configuration of pytest.
    ini = configured or folder / (OWN_INI if pytest_file(folder) else "pytest.ini")
    files = {} if configured else {ini: found.text()}
    command = f"{_NIGHTLY} -- -c {OWN_INI}" if ini.name == OWN_INI else _NIGHTLY
    if ci != "none":
        name, place = CI[ci]
        if ci == "gitlab" and _is_taken(folder / place):
            found.notes.append(f"add this to {place}: include: [{{local: {_INCLUDED}}}]")
            place = _INCLUDED
        if not (configured and os.path.lexists(folder / place)):
            workflow = (examples_dir() / "nightly" / name).read_text()
            if version := _terraform_version(found):
                workflow = workflow.replace('TOOLS: ""', f'TOOLS: "terraform/{version}"')
                found.notes.append(f"the workflow installs Terraform {version}, as on this machine; see TOOLS in it")
            files[folder / place] = re.sub(rf"(?m){_NIGHTLY}$", command, workflow)
    return _write(folder, files) if files else [], command


def _terraform_version(found: RepositorySettings) -> str:
    """Return the version of the Terraform that a night uses here; empty for OpenTofu, which it downloads itself."""
    from nomad_testkit.provision.terraform.config.module_tree import source_files
    from nomad_testkit.provision.terraform.tool import tool_at_hand

    with suppress(TestkitError, OSError):  # it is listed as an obstacle
        if found.example and source_files(folder := found.root / found.example):
            ini = IniFiles.find(found.root)
            refuse_foreign(ini.files, found.root)
            tool = tool_at_hand(ini.settings({}, os.environ).terraform, folder)
            if tool and tool.product == "Terraform":
                return tool.version
    return ""


def _job_settings(folder: Path, found: RepositorySettings) -> dict[Path, str]:
    """Return the ini file for a repository that has jobs but no cluster, unless it has settings already."""
    if not found.jobs:
        return {}
    configured = pytest_file(folder)
    if os.path.lexists(folder / OWN_INI) or (configured and "nomad_jobs" in (read_keys(configured) or {})):
        found.notes.append("the repository has settings already, which apply instead of these")
        return {}
    found.notes.append("`pytest --pyargs nomad_testkit.suite -m colocated` runs these jobs")
    return {folder / OWN_INI: found.text()}


def _is_taken(workflow: Path) -> bool:
    """Return whether a workflow exists and runs something else."""
    try:
        return workflow.is_file() and _NIGHTLY not in workflow.read_text(errors="replace")
    except OSError as error:
        raise TestkitError(f"{error.filename} cannot be read: {error.strerror}; nothing was written") from error


def scaffold(folder: Path, example: str, ci: str, more: Mapping[Path, str] | None = None) -> list[Path]:
    """Write all files, with some `more`, or none, and list them. Raises UsageError if one exists."""
    from nomad_testkit.examples.example import Example
    from nomad_testkit.modules.bundle import examples_dir

    bundled = {path.parent.name: path.parent for path in examples_dir().glob("*/example.toml")}
    if example not in bundled:
        raise UsageError(f"--example: there is no bundled example {example!r}; {near_miss(example, bundled)}")
    roles, own = Example.load(example).roles, examples_dir() / "own-tests"
    conftest = (own / "conftest.py").read_text()
    if roles.topology == "separate":
        conftest = conftest.replace(_SIZES, "num_consul_servers=1, num_nomad_servers=1, num_nomad_clients=2")
    test = "test_cluster.py" if "nomad" in roles.agents else "test_consul.py"
    files = {folder / "conftest.py": conftest, folder / "test_cluster.py": (own / test).read_text()}
    if ci != "none":
        name, place = CI[ci]
        files[folder / place] = (own / name).read_text()
    return _write(folder, {**files, **(more or {})}, bundled[example])


def _write(folder: Path, files: dict[Path, str], example: Path | None = None) -> list[Path]:
    """Write some files, a missing requirements.txt and a copy of an example: all of them or none."""
    cluster = folder / "my-cluster"
    if taken := [path for path in (*files, *([cluster] if example else [])) if os.path.lexists(path)]:
        raise UsageError(f"found {', '.join(map(str, taken))}, expected a folder without these; nothing was written")
    written: list[Path] = []
    made = [place for place in (folder, *folder.parents) if not place.exists()]
    try:
        user_folder(folder)
        if example:
            written.append(cluster)
            shutil.copytree(example, cluster)
            inherit_owner(cluster, *sorted(cluster.rglob("*")))
        if not os.path.lexists(folder / "requirements.txt"):
            files[folder / "requirements.txt"] = own_requirement().text()
        for path, text in files.items():
            user_folder(path.parent)
            written.append(path)
            path.write_text(text)
            inherit_owner(path)
    except OSError as error:
        for path in written:
            shutil.rmtree(path) if path.is_dir() else path.unlink(missing_ok=True)
        for parent in made:
            if parent.is_dir() and not any(parent.iterdir()):
                parent.rmdir()
        raise TestkitError(f"{folder} cannot be written: {error}; the files written so far were removed") from error
    return sorted(written)
