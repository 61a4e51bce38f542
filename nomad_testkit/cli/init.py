"""Create a folder for your own tests: an example, conftest.py, a test and a CI workflow."""

from __future__ import annotations

import shlex
import shutil
from pathlib import Path

import click

from nomad_testkit.cli.group import answer, json_option, main
from nomad_testkit.cli.own_requirement import own_requirement
from nomad_testkit.cli.up import complete_examples
from nomad_testkit.errors import TestkitError, UsageError, near_miss

CI = {
    "github": ("github-actions.yml", ".github/workflows/nomad.yml"),
    "gitlab": ("gitlab-ci.yml", ".gitlab-ci.yml"),
}
"""Each workflow's file in the bundled folder own-tests, and its place in a repository."""
_SIZES = "num_servers=1, num_clients=2"
"""What the bundled conftest.py changes of an example whose servers run both agents."""


@main.command(short_help="Create a folder for your own tests.")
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
    help="Whose workflow.",
)
@json_option
def init(folder: Path, example: str, ci: str, as_json: bool) -> None:
    """Create the files for your own tests in FOLDER, by default the current one.

    These are a copy of a bundled example in my-cluster, a conftest.py that deploys it with one server and two clients,
    a test and a CI workflow. If one of them exists, nothing is written. Unless FOLDER has a requirements.txt, it gets
    one with the source that this copy of nomad-testkit was installed from.
    """
    written = scaffold(folder, example, ci)
    names = [str(path.relative_to(folder)) for path in written]
    text = [f"created in {folder.resolve()}:", *(f"  {name}" for name in names)]
    requirement = own_requirement()
    if "requirements.txt" not in names:
        text += [f"requirements.txt is unchanged; it needs this line, not the bare name: {requirement.line}"]
    if requirement.warning:
        click.echo(f"warning: requirements.txt: {requirement.warning}", err=True)
    text += [f"next: cd {shlex.quote(str(folder))} && pytest" if folder != Path() else "next: pytest"]
    facts = {"folder": str(folder.resolve()), "files": names, "requirement": requirement.line}
    answer(facts, "\n".join(text), as_json=as_json)


def scaffold(folder: Path, example: str, ci: str) -> list[Path]:
    """Write all files or none, and list them. Raises UsageError if one exists."""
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
    cluster = folder / "my-cluster"
    if taken := [path for path in (*files, cluster) if path.exists()]:
        raise UsageError(f"found {', '.join(map(str, taken))}, expected a folder without these; nothing was written")
    written: list[Path] = []
    made = [place for place in (folder, *folder.parents) if not place.exists()]
    try:
        folder.mkdir(parents=True, exist_ok=True)
        written.append(cluster)
        shutil.copytree(bundled[example], cluster)
        if not (folder / "requirements.txt").exists():
            files[folder / "requirements.txt"] = own_requirement().text()
        for path, text in files.items():
            path.parent.mkdir(parents=True, exist_ok=True)
            written.append(path)
            path.write_text(text)
    except OSError as error:
        for path in written:
            shutil.rmtree(path) if path.is_dir() else path.unlink(missing_ok=True)
        for parent in made:
            if parent.is_dir() and not any(parent.iterdir()):
                parent.rmdir()
        raise TestkitError(f"{folder} cannot be written: {error}; the files written so far were removed") from error
    return sorted(written)
