"""Run a repository's workflows with act and gitlab-ci-local, on this machine and in a network with only loopback."""

import asyncio
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import rattler

from nomad_testkit.downloads.cache import Cache
from support.fakes import ci_stand_ins
from support.labs.workflows import SUDO, write_program

PACKAGES = ("act ==0.2.87", "actionlint ==1.7.12", "git-lfs", "nodejs 26.*", "rsync", "shellcheck", "zstd")
GITLAB_CI_LOCAL = "gitlab-ci-local@4.75.1"
ROLES = {name: f"arn:aws:iam::123456789012:role/{name}" for name in ("nightly", "promote")}
_CLOSED = """ip link set lo up && mount -t tmpfs -o mode=755 tmpfs /run && mkdir -m 1777 /run/lock &&
mount --bind "$0" /var/cache && exec "$@" """
"""The jobs write to /run and /var/cache, so each run gets its own."""


def get_runners() -> Path:
    """Return the directory with the programs, from conda-forge and npm."""

    async def from_conda(folder: Path) -> None:
        packages = await rattler.solve(["conda-forge"], PACKAGES, virtual_packages=rattler.VirtualPackage.detect())
        await rattler.install(packages, folder, show_progress=False)

    def install(folder: Path) -> None:
        asyncio.run(from_conda(folder))
        command = ["npm", "install", "--global", "--ignore-scripts", f"--prefix={folder}", GITLAB_CI_LOCAL]
        subprocess.run(command, env=os.environ | {"PATH": f"{folder}/bin:{os.environ['PATH']}"}, check=True)

    return Cache().get("ci-runners", {"packages": " ".join((*PACKAGES, GITLAB_CI_LOCAL))}, install, print) / "bin"


@dataclass(frozen=True)
class Run:
    """A workflow's run, or a pipeline."""

    passed: bool
    output: str
    calls: list[dict[str, Any]]
    """What the stand-in for the kit has recorded."""
    artifacts: dict[str, list[str]]
    """The files of each artifact."""

    @property
    def commands(self) -> list[str]:
        """The kit's commands, in their order."""
        return [call["words"][0] for call in self.calls]

    def call(self, command: str) -> dict[str, Any]:
        """Return the only call of a command."""
        (call,) = (call for call in self.calls if call["words"][0] == command)
        return call


class Lab:
    """A git server and both CI systems. Only caches and artifacts last from one run to the next."""

    def __init__(self, folder: Path, programs: Path) -> None:
        self.folder, self._number = folder, 0
        self.environment = {
            "CI_LAB": str(folder),
            "HOME": str(folder / "home"),
            "PATH": f"{folder}/bin:{programs}:/usr/sbin:/usr/bin:/sbin:/bin",
            "GIT_CONFIG_NOSYSTEM": "1",
        }
        for name in ("home", "green"):
            (folder / name).mkdir(parents=True)
        stand_in = f"#!/bin/sh\nexec {shlex.join([sys.executable, '-IS', ci_stand_ins.__file__])}"
        for place, name in (("bin/python", "python"), ("bin/python3", "python"), ("bin/gh", "gh")):
            write_program(folder / place, f'{stand_in} {name} "$@"\n')
        write_program(folder / "installed/pip", f'{stand_in} pip "$@"\n')
        write_program(folder / "installed/nomad-testkit", f'{stand_in} kit "$@"\n')
        write_program(folder / "installed/python3", f'{stand_in.replace("exec", "shift 2; exec")} kit "$@"\n')
        write_program(folder / "bin/sudo", SUDO)
        write_program(folder / "bin/apt-get", "#!/bin/sh\n")
        for action in ci_stand_ins.ACTIONS:
            command = json.dumps(["-IS", ci_stand_ins.__file__, action])
            start = f"require('child_process').spawnSync({json.dumps(sys.executable)}, {command}, {{stdio: 'inherit'}})"
            write_program(folder / "actions" / action / "index.js", f"process.exit({start}.status ?? 1)\n")
            definition = {"name": action, "description": "a stand-in", "runs": {"using": "node24", "main": "index.js"}}
            (folder / "actions" / action / "action.yml").write_text(json.dumps(definition))
        settings = {"user.name": "a", "user.email": "a@example.com", "protocol.file.allow": "always"}
        for key, value in (settings | {f"url.file://{folder}/server/.insteadOf": "https://github.com/"}).items():
            self.git(folder, "config", "--global", key, value)
        self.git(folder, "lfs", "install", "--skip-repo")

    def git(self, folder: Path, *words: str) -> str:
        """Run git, for which github.com is the lab's server."""
        return subprocess.check_output(["git", *words], cwd=folder, env=self.environment, text=True).strip()

    def repository(self, name: str, files: dict[str, str], branch: str = "main") -> Path:
        """Create a repository on the server, and return a checkout with these files."""
        self.git(self.folder, "init", "--quiet", "--bare", "-b", branch, f"server/team/{name}")
        self.git(self.folder, "init", "--quiet", "-b", branch, f"checkouts/{name}")
        checkout = self.folder / "checkouts" / name
        self.git(checkout, "remote", "add", "origin", f"https://github.com/team/{name}")
        for path, text in files.items():
            (checkout / path).parent.mkdir(parents=True, exist_ok=True)
            (checkout / path).write_text(text)
        self.push(checkout)
        self.git(checkout, "remote", "set-head", "origin", branch)
        return checkout

    def push(self, checkout: Path) -> None:
        """Commit and push all changes."""
        self.git(checkout, "add", "--all")
        self.git(checkout, "commit", "--quiet", "--allow-empty", "-m", "a change")
        self.git(checkout, "push", "--quiet", "origin", "HEAD")

    def actionlint(self, checkout: Path) -> str:
        """Return the complaints about a repository's workflows, with those of shellcheck."""
        done = self._closed(checkout, ["actionlint"])
        return done.stdout if done.returncode else ""

    def github(
        self, checkout: Path, workflow: str, event: str, tonight: str = "green", *, cron: str = "", again: bool = False
    ) -> Run:
        """Run a workflow for the checkout's commit, or the last run `again`."""
        self._number += not again
        default, branch = self._branches(checkout)
        payload: dict[str, Any] = {"repository": {"default_branch": default}, "ref": f"refs/heads/{branch}"}
        if event == "pull_request":
            payload |= {"number": 1, "pull_request": {"base": {"ref": default}, "head": {"ref": branch}}}
        if cron:
            payload["schedule"] = cron
        (self.folder / "event.json").write_text(json.dumps(payload))
        texts = "".join(file.read_text() for file in checkout.glob(".github/workflows/*.yml"))
        actions = set(re.findall(r"uses: ([\w-]+/[\w-]+)\S*@(\S+)", texts))
        repository = self.git(checkout, "config", "remote.origin.url").removeprefix("https://github.com/")
        command = [
            *("act", event, f"--workflows=.github/workflows/{workflow}", f"--eventpath={self.folder}/event.json"),
            *("--platform=ubuntu-24.04=-self-hosted", "--container-daemon-socket=-", "--no-skip-checkout"),
            *("--no-cache-server", "--cache-server-addr=127.0.0.1", "--artifact-server-addr=127.0.0.1"),
            *(f"--local-repository={name}@{version}={self.folder}/actions/{name}" for name, version in actions),
            *(f"--env=GITHUB_RUN_ID={self._number}", f"--env=GITHUB_RUN_ATTEMPT={1 + again}"),
            *(f"--env=GITHUB_REPOSITORY={repository}", f"--env=TONIGHT={tonight}", "--secret=GITHUB_TOKEN=made-up"),
            *(f"--var=NOMAD_{name.upper()}_ROLE_ARN={arn}" for name, arn in ROLES.items()),
            *("--var=NOMAD_TESTKIT_REGION=us-east-1", "--secret=TEAMS_SECRET=made-up-too"),
        ]
        run = self._run(checkout, command, self.folder / "artifacts" / str(self._number))
        if run.passed and event == "schedule":
            (self.folder / "green" / workflow).touch()
        return run

    def gitlab(self, checkout: Path, source: str, tonight: str = "green", *options: str, **variables: str) -> Run:
        """Run a pipeline in the checkout, where only the archive stays from the last one.

        gitlab-ci-local has caches only with --shell-isolation, which deletes a job's files before its after_script.
        """
        self.git(checkout, "clean", "-dxfq", "--exclude=nomad-testkit.tar.zst")
        variables |= {"CI_PIPELINE_SOURCE": source, "TONIGHT": tonight, "NOMAD_TESTKIT_REGION": "us-east-1"}
        variables["CI_PROJECT_DIR"] = str(checkout)  # or it would be in /builds, and the jobs write beside it
        variables |= {"AWS_ROLE_ARN": ROLES["nightly"], "NOMAD_PROMOTE_ROLE_ARN": ROLES["promote"]}
        command = ["gitlab-ci-local", "--force-shell-executor", "--no-color", "--concurrency=1", *options]
        command += [f"--variable={name}={value}" for name, value in variables.items()]
        return self._run(checkout, command, checkout / ".gitlab-ci-local/artifacts")

    def _branches(self, checkout: Path) -> tuple[str, str]:
        default = self.git(checkout, "symbolic-ref", "--short", "refs/remotes/origin/HEAD").removeprefix("origin/")
        return default, self.git(checkout, "branch", "--show-current")

    def _run(self, checkout: Path, command: list[str], artifacts: Path) -> Run:
        (self.folder / "calls").write_text("")
        done = self._closed(checkout, command)
        print(done.stdout)
        calls = [json.loads(line) for line in (self.folder / "calls").read_text().splitlines()]
        kept = {
            one.name: sorted(str(file.relative_to(one)) for file in one.rglob("*") if file.is_file())
            for one in artifacts.glob("*")
        }
        return Run(done.returncode == 0, done.stdout, calls, kept)

    def _closed(self, checkout: Path, command: list[str]) -> subprocess.CompletedProcess[str]:
        shutil.rmtree(cache := self.folder / "var-cache", ignore_errors=True)
        cache.mkdir()
        return subprocess.run(
            ["unshare", "--net", "--mount", "sh", "-c", _CLOSED, cache, *command],
            cwd=checkout,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
