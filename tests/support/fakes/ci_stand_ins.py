"""Stand-ins for what a CI job downloads: ``python ci_stand_ins.py NAME ARGUMENT...``.

Those for GitHub's actions follow the rules in the actions' documentation. $CI_LAB has all that outlasts a job.
"""

import glob
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

LAB = Path(os.environ.get("CI_LAB", ""))
ACTIONS = {
    "actions/checkout": ("ref", "fetch-depth", "persist-credentials", "submodules", "lfs"),
    "actions/setup-python": ("python-version", "cache", "cache-dependency-path"),
    "actions/cache/restore": ("path", "key", "restore-keys"),
    "actions/cache/save": ("path", "key"),
    "actions/upload-artifact": ("name", "path", "if-no-files-found", "retention-days"),
    "aws-actions/configure-aws-credentials": (
        "role-to-assume",
        "aws-region",
        "role-session-name",
        "role-duration-seconds",
    ),
}
"""The inputs that each stand-in knows."""


def given(name: str, default: str = "") -> str:
    """Return an input of the action."""
    return os.environ.get(f"INPUT_{name.upper()}", "").strip() or default


def matches(pattern: str) -> list[str]:
    """Return the files of a glob, which starts at the workspace whatever the working directory of the steps is."""
    return glob.glob(pattern, recursive=True)  # noqa: PTH207


def checkout() -> None:
    """By default one commit, no submodule, and pointers for the files in LFS. Only git@github.com: becomes HTTPS."""
    environment = os.environ | {"GIT_LFS_SKIP_SMUDGE": "0" if given("lfs") == "true" else "1"}

    def git(*words: str) -> None:
        as_https = f"url.file://{LAB}/server/.insteadOf=git@github.com:"
        subprocess.run(["git", "-c", as_https, *words], env=environment, check=True)

    depth = [] if given("fetch-depth", "1") == "0" else [f"--depth={given('fetch-depth', '1')}"]
    if not Path(".git").exists():
        git("init", "--quiet")
        git("remote", "add", "origin", f"https://github.com/{os.environ['GITHUB_REPOSITORY']}")
    if not depth:
        git("fetch", "--quiet", *(["--unshallow"] if Path(".git/shallow").exists() else []), "origin")
    git("fetch", "--quiet", *depth, "origin", given("ref", os.environ["GITHUB_SHA"]))
    git("checkout", "--quiet", "FETCH_HEAD")
    if given("submodules", "false") != "false":
        git("submodule", "update", "--init", *depth, *(["--recursive"] if given("submodules") == "recursive" else []))


def setup_python() -> None:
    """Its cache needs a file to compute the key from."""
    if given("cache") and not matches(given("cache-dependency-path", "**/requirements.txt")):
        sys.exit("No file matched the dependency path")


def restore() -> None:
    """Take the entry of the key, or else the newest whose key has a prefix. Entries of other paths do not count."""
    entries = [json.loads(file.read_text()) for file in sorted(LAB.glob("cache/*.json"), reverse=True)]
    entries = [one for one in entries if one["path"] == given("path")]
    for prefix in (given("key"), *given("restore-keys").splitlines()):
        for entry in (one for one in entries if one["key"].startswith(prefix)):
            shutil.copytree(entry["files"], ".", dirs_exist_ok=True)
            return


def save() -> None:
    """An entry never changes; a second one of its key, or one without files, is only a warning."""
    keys = [json.loads(file.read_text())["key"] for file in LAB.glob("cache/*.json")]
    if "," in given("key") or len(given("key")) > 512:
        sys.exit("Key Validation Error")
    if given("key") in keys or not matches(given("path")):
        return
    folder = LAB / "cache" / f"{len(keys):04}"
    for name in matches(given("path")):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(name, folder / name)
    entry = {"key": given("key"), "path": given("path"), "files": str(folder)}
    folder.with_suffix(".json").write_text(json.dumps(entry))


def upload_artifact() -> None:
    """A name is taken for the whole run."""
    if re.search(r'["<>:|*?\\/\r\n]', given("name")):
        sys.exit("The artifact name is not valid")
    folder = LAB / "artifacts" / os.environ["GITHUB_RUN_ID"] / given("name", "artifact")
    if not (found := matches(given("path"))):
        sys.exit("No files were found" if given("if-no-files-found") == "error" else 0)
    if folder.exists():
        sys.exit("(409) Conflict: an artifact with this name already exists on the workflow run")
    shutil.copytree(*found, folder)  # type: ignore[call-arg, arg-type]


def configure_aws_credentials() -> None:
    """Check the inputs as STS does, and let later steps see which role they have."""
    if not (given("aws-region") and given("role-to-assume").startswith("arn:aws:iam::")):
        sys.exit("Input required and not supplied")
    if not re.fullmatch(r"[\w+=,.@-]{2,64}", given("role-session-name")):
        sys.exit("The session name is not valid")
    with Path(os.environ["GITHUB_ENV"]).open("a") as file:
        file.write(f"AWS_ROLE_ARN={given('role-to-assume')}\n")


def python(*arguments: str) -> None:
    """Create a virtual environment that has only a stand-in for pip."""
    assert arguments[:2] == ("-m", "venv"), arguments
    Path(arguments[2], "bin").mkdir(parents=True, exist_ok=True)
    shutil.copy(LAB / "installed/pip", Path(arguments[2], "bin"))


def pip(*arguments: str) -> None:
    """Install the lab's kit, if the requirements ask for it."""
    assert arguments[:2] == ("install", "--requirement"), arguments
    assert re.search("nomad.testkit|--editable", Path(arguments[2]).read_text())
    shutil.copytree(LAB / "installed", ".venv/bin", dirs_exist_ok=True)
    Path(".venv/pyvenv.cfg").touch()  # by which a review knows that these files are no input


def gh(*arguments: str) -> None:
    """Count the green scheduled runs of a workflow."""
    workflow = arguments[arguments.index("--workflow") + 1]
    print(int((LAB / "green" / workflow).exists()))


def kit(command: str, *arguments: str) -> None:
    """Record a command with what it sees. A night adds $TONIGHT to its history, and is red if that is "red"."""
    history = Path(os.environ.get("NOMAD_TESTKIT_STATE", "state"), "history")
    top = subprocess.check_output(["git", "rev-parse", "--show-toplevel"], text=True).rstrip("\n")
    call = {
        "words": [command, *arguments],
        "directory": os.path.relpath(Path.cwd(), top),
        "earlier": history.read_text().split() if history.exists() else [],
        "variables": dict(os.environ),
        "files": {name: Path(name).read_text() for name in matches("**/*.txt")},
        "in_lfs": sorted(file.read_text() for file in Path(top).glob(".git/lfs/objects/*/*/*")),
    }
    with (LAB / "calls").open("a") as file:
        file.write(json.dumps(call) + "\n")
    if command not in ("nightly", "review", "pytest"):
        return
    tonight = os.environ["TONIGHT"]
    history.parent.mkdir(parents=True, exist_ok=True)
    with history.open("a") as file:
        file.write(f"{tonight}\n")
    Path("nomad-artifacts").mkdir(exist_ok=True)
    Path("nomad-artifacts/junit.xml").write_text("<testsuites/>")
    if tonight == "red":
        sys.exit(1)
    amis = f"ami-{os.environ.get('NOMAD_TESTKIT_TARGET', 'embedded')}"
    Path("nomad-artifacts/amis.env").write_text(f"NIGHTLY_AMIS={amis}\n")
    with Path(os.environ.get("GITHUB_OUTPUT", os.devnull)).open("a") as file:
        file.write(f"amis={amis}\n")


def main(name: str, *arguments: str) -> None:
    """Be an action or a program."""
    if name in ACTIONS:
        os.chdir(os.environ["GITHUB_WORKSPACE"])
        inputs = {key.removeprefix("INPUT_").lower() for key in os.environ if key.startswith("INPUT_")}
        assert inputs <= set(ACTIONS[name]), inputs
    globals()[name.rpartition("/")[2].replace("-", "_")](*arguments)


if __name__ == "__main__":
    main(*sys.argv[1:])
