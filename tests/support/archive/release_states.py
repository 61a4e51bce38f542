"""Let an installed release store what users keep: a cluster that is up, connections, a green and a red night.

Each function gets the release with an empty folder and state, and the folder `out` for its part of the archive.
"""

import json
import shutil
from dataclasses import replace
from pathlib import Path

from nomad_testkit.files.git import git
from support.archive.earlier_releases import ARCHIVE, Release, releases_with
from support.commits import commit_all
from support.labs.plain_agents import PlainCluster, network, start_nomad
from support.labs.tutorial import with_opentofu

# Only what is listed is archived, which leaves out keys and the files of AMIs.
_OF_RUNS = ("runs/*/run.json", "runs/*/journal.jsonl", "runs/*/name", "runs/*/used.lock")
_OF_IMAGES = ("images/*/ami.json", "images/*/substitutions.json")
ACCEPTANCES = ("nomad-accepted.toml", "nomad-accepted/*")
_TIMEOUT = "900"


def copy_files(source: Path, target: Path, *patterns: str) -> None:
    """Copy the files that match any of the patterns, with their paths below `source`."""
    files = [file for pattern in patterns for file in source.glob(pattern) if file.is_file()]
    assert files, f"{source} has none of {patterns}"
    for file in files:
        copy = target / file.relative_to(source)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)


def _state(release: Release) -> Path:
    return Path(release.environment["NOMAD_TESTKIT_STATE"])


def cluster(release: Release, out: Path) -> None:
    """Write `state`, with the history of one test, an AMI, and a cluster that is up."""
    (release.folder / "test_a.py").write_text("def test_it(nomad_cluster):\n    assert nomad_cluster.nomad.leader()\n")
    small = ("servers=1", "clients=1", f"timeout={_TIMEOUT}")
    try:
        release.run("pytest", "test_a.py", *(f"--nomad-{one}" for one in small))
        release.kit("ami", "build")
        release.kit("up", "nomad-consul-colocated-cluster", "--name=kept", *(f"--{one}" for one in small))
        copy_files(_state(release), out / "state", "history.sqlite3", *_OF_RUNS, *_OF_IMAGES)
    finally:
        release.kit("sweep")


def connections(release: Release, out: Path) -> None:
    """Write `connected`, with a lone agent that allows faults, and a cluster with ACLs and mutual TLS."""
    connect = (str(release.programs / "nomad-testkit"), "connect")
    state = {"NOMAD_TESTKIT_STATE": str(_state(release))}
    with network(release.folder) as inside:
        start_nomad(inside)
        inside.run(*connect, "lab", "--allow-faults", env={**state, "NOMAD_ADDR": "http://127.0.0.1:4646"})
    with network(release.folder) as inside:
        agents = PlainCluster(inside)
        inside.run(*connect, "prod", "--servers=3", env={**state, **agents.environment, "NOMAD_TOKEN": agents.reader})
    copy_files(_state(release), out / "connected", *_OF_RUNS)


def check_out(repositories: Path, folder: Path) -> Path:
    """Commit the archived repositories in a folder, which takes the place of /srv. Return the tutorial's."""
    shutil.copytree(repositories, folder, dirs_exist_ok=True)
    tutorial = folder / "tutorial"
    for file in (tutorial / "terraform/services.tf", folder / "red.patch"):
        file.write_text(file.read_text().replace("/srv", str(folder)))
    (tutorial / ".gitignore").write_text("nomad-artifacts\n")
    commit_all(folder / "queue")
    commit_all(tutorial)
    return tutorial


def turn_red(tutorial: Path) -> None:
    """Commit the change that makes the next night red."""
    git(tutorial, "apply", str(tutorial.with_name("red.patch")))
    commit_all(tutorial)


def nights(release: Release, out: Path) -> None:
    """Write `repositories`, `night` and `red-night`, which tests/unit/releases/test_stored_nights.py describes."""
    repositories = shutil.copytree(ARCHIVE / releases_with("repositories")[-1] / "repositories", out / "repositories")
    tutorial = check_out(repositories, release.folder)
    release = replace(release, folder=tutorial, environment={**release.environment, **with_opentofu(release.folder)})
    artifacts, green, red = tutorial / "nomad-artifacts", out / "night", out / "red-night"
    night = ("nightly", "--culprit-time=0", f"--timeout={_TIMEOUT}", "--json")
    try:
        assert json.loads(release.kit(*night))["releasable"]
        copy_files(_state(release), green, "baselines/**/*", "nights/**/*", *_OF_IMAGES)
        copy_files(artifacts, green, "night.json")
        copy_files(tutorial, green, "baseline.json")
        turn_red(tutorial)
        release.kit(*night, exits=1)
    finally:
        release.kit("sweep")
    release.kit("accept", "--all", "--reason", "It is intended.")
    copy_files(tutorial, red, *ACCEPTANCES)
    copy_files(artifacts, red, "night.json", "baseline.json")
    shutil.copy(artifacts / "examples/staging/baseline.json", red / "baseline-staging.json")
    copy_files(_state(release), red, "versions/*/tested-*.json", "versions/*-red.json")
