"""Run the shell steps of one job of a workflow, with the variables exactly as the workflow has them."""

import re
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from string import Template
from typing import Any

from support.labs.workflows import load

_PREPARES_RUNNER = re.compile(r"apt-get|venv \.venv|pip install|doctor --fix")
"""The tests' machine is prepared already, and their own environment is the job's .venv."""


@dataclass(frozen=True)
class Job:
    """A runner's directory, and the variables that the CI and the team's account give to a job."""

    checkout: Path
    environment: Mapping[str, str]
    wrapper: Sequence[str] = ()
    """A command that each shell runs in."""

    def shell(self, script: str, variables: Mapping[str, str], *, status: int = 0) -> str:
        """Run a script, check its exit status, and return its output."""
        if not (venv := self.checkout / ".venv").exists():
            venv.symlink_to(sys.prefix)
        done = subprocess.run(
            [*self.wrapper, "bash", "-e", "-c", f"exec 2>&1\n{script}"],
            cwd=self.checkout,
            env={**self.environment, **variables},
            stdout=subprocess.PIPE,
            text=True,
            check=False,
        )
        print(done.stdout)
        assert done.returncode == status, done.stdout
        return done.stdout

    def on_gitlab(self, workflow: Mapping[str, Any], name: str) -> str:
        """Run a job that has to pass, and return its output."""
        job = _extended(workflow, name)
        variables = {key: Template(value).substitute(self.environment) for key, value in job["variables"].items()}
        output = ""
        for lines in (job["before_script"] + job["script"], job.get("after_script", [])):
            output += self.shell("\n".join(line for line in lines if not _PREPARES_RUNNER.search(line)), variables)
        return output

    def on_github(self, file: Path, name: str, context: Mapping[str, str]) -> dict[str, str]:
        """Run a job that has to pass. Return its variables at the end, and its steps' outputs."""
        job = load(file)["jobs"][name]
        exported = self.checkout.with_name(f"github-{name}")
        exported.touch()
        files = {"GITHUB_ENV": str(exported), "GITHUB_OUTPUT": str(exported)}

        def variables(step: Mapping[str, Any]) -> dict[str, str]:
            written = dict(line.split("=", 1) for line in exported.read_text().splitlines())
            return evaluated(job.get("env", {}) | step.get("env", {}), context.__getitem__) | written

        for step in job["steps"]:
            if "run" in step and not _PREPARES_RUNNER.search(step["run"]):
                self.shell(step["run"], variables(step) | files)
        return variables({})


def evaluated(variables: Mapping[str, str], lookup: Callable[[str], str]) -> dict[str, str]:
    """Replace GitHub's expressions, each of which is one name."""
    return {key: re.sub(r"\$\{\{ (\S+) }}", lambda at: lookup(at[1]), value) for key, value in variables.items()}


def _extended(workflow: Mapping[str, Any], name: str) -> dict[str, Any]:
    job = workflow[name]
    parent = _extended(workflow, job["extends"]) if "extends" in job else {}
    return {**parent, **job, "variables": parent.get("variables", {}) | job.get("variables", {})}
