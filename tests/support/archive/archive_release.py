"""Archive a release in tests/releases, so that later ones open what it stored, and set the next version.

The release is installed from its commit, and its own code writes each file. This needs root, and runs two nights.
The checkout changes only once the archive is complete, and has no secret, path of this machine or unknown host.
"""

import argparse
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from packaging.version import Version

from nomad_testkit.downloads.cache import Cache
from support.archive import release_states
from support.archive.earlier_releases import ARCHIVE, CHECKOUT, Release, installed_commit, uv
from support.archive.release_leaks import hosts_in, leaks, paths_in, scrub

STATES = (release_states.nights, release_states.cluster, release_states.connections)
PROMISED = ("surface.txt", "commands.txt")
"""Only those of the last release are kept, beside the archives."""


def commit_of(number: str, revision: str) -> str:
    """Return the full id of a release's commit, or exit if it cannot be archived under this number."""

    def git(*words: str) -> str:
        return subprocess.run(["git", "-C", CHECKOUT, *words], capture_output=True, text=True, check=False).stdout

    if not re.fullmatch(r"\d+\.\d+(\.[1-9]\d*)?", number):
        sys.exit(f"expected the number of a release, such as 0.8 or 0.8.1, found {number!r}")
    if (ARCHIVE / number).exists():
        sys.exit(f"tests/releases/{number} exists, and an archive is never edited")
    if not (commit := git("rev-parse", "--verify", "--quiet", f"{revision}^{{commit}}").strip()):
        sys.exit(f"{revision} is not a commit of this repository")
    version = tomllib.loads(git("show", f"{commit}:pyproject.toml")).get("project", {}).get("version", "0")
    if Version(version) != Version(number):
        sys.exit(f"expected version {number} in the pyproject.toml of {revision}, found {version}")
    return commit


def install(commit: str, folder: Path) -> Release:
    """Install the release with what its helpers import. Of the caller's settings, it gets only the cache."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    release = installed_commit(commit, folder)
    uv("pip", "install", "--quiet", "--python", folder / "venv", "--group", f"{folder}/source/pyproject.toml:unit")
    foreign = ("NOMAD_", "CONSUL_", "AWS_", "PYTEST_", "PYTHONPATH")
    kept = {name: value for name, value in release.environment.items() if not name.startswith(foreign)}
    own = {"CACHE": Cache().root, "STATE": folder / "state", "SOURCE_MIRROR": "off"}
    return replace(release, environment=kept | {f"NOMAD_TESTKIT_{name}": str(value) for name, value in own.items()})


def write_interface(release: Release, source: Path, out: Path) -> None:
    """Write what the release offers: its names, command lines, failures and examples."""

    def helper(name: str, *paths: Path) -> str:
        with_helpers = replace(release, environment={**release.environment, "PYTHONPATH": str(source / "tests")})
        return with_helpers.run("python", "-m", f"support.{name}", *map(str, paths))

    (out / "surface.txt").write_text(helper("archive.release_surface", source))
    (out / "commands.txt").write_text(helper("archive.release_commands", source))
    helper("cases.release_failures", out / "failures.toml")
    for example in source.glob("examples/*/example.toml"):
        shutil.copytree(example.parent, out / "examples" / example.parent.name)


def stored_by(step: Callable[[Release, Path], None], release: Release, folder: Path) -> Path:
    """Run a step in a folder unless it has finished there before, and return the folder with its files."""
    if not (folder / "done").exists():
        print(f"storing the {step.__name__}", flush=True)
        shutil.rmtree(folder, ignore_errors=True)
        (folder / "user").mkdir(parents=True)
        environment = {**release.environment, "NOMAD_TESTKIT_STATE": str(folder / "state")}
        step(Release(release.programs, folder / "user", environment), folder / "out")
        (folder / "out").rename(folder / "done")
    return folder / "done"


def build(commit: str, work: Path, out: Path) -> None:
    """Write the whole archive to the empty folder `out`."""
    release, source = install(commit, work / "release"), work / "release/source"
    (packages,) = release.programs.parent.glob("lib/*/site-packages")
    places = dict.fromkeys((work, packages, CHECKOUT, Path(sys.prefix)), "/srv")
    places[Cache().root] = "/srv/.cache/nomad-testkit"
    for step in STATES:
        folder = work / step.__name__
        shutil.copytree(stored_by(step, release, folder), out, dirs_exist_ok=True)
        places |= {folder: "/srv", folder / "user": "/srv"}
    scrub(out, places)
    found = list(leaks(out, hosts_in(source / "nomad_testkit")))
    # These files come from the release's source, whose hosts and made-up secrets are public.
    write_interface(release, source, out)
    if found := [*found, *paths_in(out, places)]:
        sys.exit("\n  ".join(["nothing was archived, because:", *found]))
    (out / "commit").write_text(f"{commit}\n")


def edits(number: str, out: Path) -> Iterator[tuple[Path, str]]:
    """Yield the other files that change, with their new text."""
    for name in PROMISED:
        yield ARCHIVE / name, (out / name).read_text()
    released = Version(number)
    for file in (CHECKOUT / "pyproject.toml", CHECKOUT / "nomad_testkit/__init__.py"):
        text = file.read_text()
        ((line, version),) = re.findall(r'(?m)^((?:version|__version__) = "(.*)")$', text)
        if Version(version) <= released:
            yield file, text.replace(line, line.replace(version, f"{released.major}.{released.minor + 1}.0"), 1)


def publish(out: Path, target: Path, texts: Mapping[Path, str]) -> None:
    """Put the archive and the edits into the checkout: all of them, or none."""
    before = {file: file.read_text() for file in texts}
    with tempfile.TemporaryDirectory(prefix=".new-", dir=target.parent) as beside:
        copy = shutil.copytree(out, Path(beside, target.name), ignore=shutil.ignore_patterns(*PROMISED))
        try:
            for file, text in texts.items():
                file.write_text(text)
            copy.rename(target)
        except BaseException:
            for file, text in before.items():
                file.write_text(text)
            raise


def main(*words: str) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("number", help="the release, such as 0.8")
    parser.add_argument("commit", help="its commit or tag")
    parser.add_argument("--work", type=Path, help="keep the logs and finished steps here, to go on after a failure")
    given = parser.parse_args(words)
    commit = commit_of(given.number, given.commit)
    with tempfile.TemporaryDirectory(prefix="archive-") as temporary:
        work, out = Path(given.work or temporary, commit[:12]).resolve(), Path(temporary, "out")
        work.mkdir(mode=0o700, parents=True, exist_ok=True)
        out.mkdir()
        build(commit, work, out)
        publish(out, ARCHIVE / given.number, dict(edits(given.number, out)))
    print(f"archived in tests/releases/{given.number}; run `tox -e unit` and `tox -e promises`, then commit")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that it takes its clusters down
    main(*sys.argv[1:])
