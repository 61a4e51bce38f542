"""Read workflows, and run the shell steps of GitHub's for the real nights in CI, which has no time to install act."""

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

    def __init__(self, repository: Path, machine: Path, environment: Mapping[str, str]):
        self.repository, self.machine, self.environment = repository, machine, environment
        self.cache = machine.with_name(f"{machine.name}-cache")
        self.checkout, self.kept = machine / "platform", machine / "kept"
        self.output = ""
        self.had_green_night = machine.with_name(f"{machine.name}-green")

    def night(self, event: str = "schedule", *, venv: Path = Path(sys.prefix)) -> bool:
        """Run the job with the release that is installed in `venv`, and return whether it passed."""
        shutil.rmtree(self.machine, ignore_errors=True)
        shutil.copytree(self.repository, self.checkout)
        (self.checkout / ".venv").symlink_to(venv)
        write_program(self.machine / "bin/sudo", SUDO)  # the tests are root already, or need not be
        write_program(self.machine / "bin/gh", f"#!/bin/sh\necho {int(self.had_green_night.exists())}\n")
        self.output = ""
        passed = self._job(event)
        if passed and event == "schedule":
            self.had_green_night.touch()
        return passed

    def _job(self, event: str) -> bool:
        workflows = map(load, self.checkout.glob(".github/workflows/*.yml"))
        (job,) = (job for workflow in workflows if event in workflow["on"] for job in workflow["jobs"].values())
        passed, context = True, {"github.event_name": event}
        exported = self.machine / "github-env"
        for number, step in enumerate(job["steps"]):
            if not _applies(step.get("if", "success()"), context, passed=passed):
                continue
            works, outputs = True, self.machine / f"github-output-{number}"
            if "run" in step and not INSTALLS.search(step["run"]):
                given = {"GITHUB_ACTIONS": "true", "GITHUB_ENV": str(exported), "GITHUB_OUTPUT": str(outputs)}
                works = self._shell(step["run"], job["env"] | _assignments(exported) | given)
            elif step.get("uses", "").startswith("actions/cache/"):
                self._copy_cache(step["with"]["path"], save="/save@" in step["uses"])
            passed &= works or step.get("continue-on-error", False)
            context[f"steps.{step.get('id')}.outcome"] = "success" if works else "failure"
        return passed

    def _copy_cache(self, path: str, *, save: bool) -> None:
        if save and (self.checkout / path).exists():
            shutil.move(self.checkout / path, self.cache)
        elif not save and self.cache.exists():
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


def _applies(condition: str, context: Mapping[str, str], *, passed: bool) -> bool:
    """Evaluate a step's `if` in a job that is not cancelled; only `&&` of statuses and comparisons is known."""
    statuses = {"success()": passed, "always()": True, "!cancelled()": True}
    terms = [term.strip() for term in condition.split("&&")]
    if statuses.keys().isdisjoint(terms):
        terms.append("success()")

    def is_true(term: str) -> bool:
        if term in statuses:
            return statuses[term]
        name, operator, value = term.split()
        return (context.get(name) == value.strip("'")) == {"==": True, "!=": False}[operator]

    return all(map(is_true, terms))


def _assignments(file: Path) -> dict[str, str]:
    return dict(line.split("=", 1) for line in file.read_text().splitlines()) if file.exists() else {}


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
