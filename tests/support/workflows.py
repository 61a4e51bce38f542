"""Run the shell steps of a workflow for GitHub Actions or GitLab CI as a runner does, each night on a new machine."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import yaml

INSTALLS = re.compile(r"apt-get|venv \.venv|pip install|\$TOOLS")
"""The steps that fetch programs. The tests' own Python and OpenTofu stand in for these."""
SUDO = '#!/bin/sh\ncase $1 in --preserve-env*) shift ;; esac\nexec "$@"\n'


def load(path: Path) -> dict[str, Any]:
    """Read a workflow; YAML 1.1 would read the key `on` as true."""
    return dict(yaml.safe_load(re.sub(r"(?m)^on:", '"on":', path.read_text())))


def write_program(path: Path, text: str) -> None:
    """Write an executable file."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


class Runner:
    """A CI for the workflow that `init` has written in a repository. Only the CI's cache lasts from night to night."""

    def __init__(self, repository: Path, machine: Path, environment: Mapping[str, str], programs: Path | None = None):
        self.repository, self.machine, self.environment = repository, machine, environment
        self.programs = programs or Path(sys.prefix)
        """The virtual environment."""
        self.cache = machine.with_name(f"{machine.name}-cache")
        self.checkout, self.kept = machine / "platform", machine / "kept"
        self.output = ""

    def night(self, ci: str, event: str = "schedule") -> bool:
        """Run the job, and return whether it passed."""
        shutil.rmtree(self.machine, ignore_errors=True)
        shutil.copytree(self.repository, self.checkout)
        (self.checkout / ".venv").symlink_to(self.programs)
        write_program(self.machine / "bin/sudo", SUDO)  # the tests are root already, or need not be
        self.output = ""
        return self._github(event) if ci == "github" else self._gitlab(event)

    def _github(self, event: str) -> bool:
        (job,) = load(self.checkout / ".github/workflows/nomad.yml")["jobs"].values()
        passed = True
        for step in job["steps"]:
            conditions = {None: passed, "always()": True, "github.event_name != 'push'": passed and event != "push"}
            if not conditions[step.get("if")]:
                continue
            if "run" in step and not INSTALLS.search(step["run"]):
                passed &= self._shell(step["run"], job["env"])
            elif step.get("uses", "").startswith("actions/cache/"):
                self._copy_cache(step["with"]["path"], save="/save@" in step["uses"])
        return passed

    def _gitlab(self, event: str) -> bool:
        (job,) = load(self.checkout / ".gitlab-ci.yml").values()
        rule = next(rule for rule in job["rules"] if f'== "{event}"' in rule["if"])
        variables = job["variables"] | rule.get("variables", {})
        (path,) = job["cache"]["paths"]
        self._copy_cache(path, save=False)
        lines = [line for line in (*job["before_script"], *job["script"]) if not INSTALLS.search(line)]
        passed = self._shell("\n".join(lines), variables)
        self._shell("\n".join(job["after_script"]), variables)  # GitLab ignores its status
        if passed and "push" in variables[job["cache"]["policy"].removeprefix("$")]:
            self._copy_cache(path, save=True)
        return passed

    def _copy_cache(self, path: str, *, save: bool) -> None:
        if save:
            shutil.move(self.checkout / path, self.cache)
        elif self.cache.exists():
            shutil.copy(self.cache, self.checkout / path)

    def _shell(self, script: str, variables: Mapping[str, str]) -> bool:
        moved = {name: value.replace(variables["KEPT"], str(self.kept)) for name, value in variables.items()}
        environment = {**moved, **self.environment, "PATH": f"{self.machine / 'bin'}:{os.environ['PATH']}"}
        done = subprocess.run(
            ["bash", "-e", "-c", f"exec 2>&1\n{script}"],
            cwd=self.checkout,
            env=environment,
            stdout=subprocess.PIPE,
            text=True,
            check=False,
        )
        self.output += done.stdout
        print(done.stdout)
        return done.returncode == 0


def commands(definition: Any) -> Iterator[str]:
    """List every command of a workflow, wherever it is."""
    if isinstance(definition, dict):
        for key, value in definition.items():
            if key in ("run", "script", "before_script", "after_script"):
                yield from [value] if isinstance(value, str) else value
            else:
                yield from commands(value)
    elif isinstance(definition, list):
        for one in definition:
            yield from commands(one)
