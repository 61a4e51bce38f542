"""Small Terraform configurations without providers, and workspaces for them."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nomad_testkit.provision.terraform.config.configuration import Configuration
from nomad_testkit.provision.terraform.environment import environment
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.wait import Deadline

OUTPUTS = """
output "asg_name_servers" { value = "some-servers" }
output "asg_name_clients" { value = "some-clients" }
"""


def write(folder: Path, **files: str) -> Path:
    """Write a configuration: ``main="..."`` becomes main.tf; names with a dot stay the same."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        path = folder / (name if "." in name else f"{name}.tf")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return folder


@dataclass
class Applying:
    """A workspace and its runner."""

    workspace: Workspace
    runner: Runner
    said: list[str]

    def prepare(self) -> None:
        self.workspace.prepare(self.runner, deadline=Deadline.after(60), progress=self.said.append)

    def apply(self, deadline: Deadline | None = None) -> dict[str, Any]:
        self.prepare()
        self.workspace.apply(self.runner, deadline=deadline or Deadline.after(60), progress=self.said.append)
        return self.workspace.state(self.runner).public_outputs

    def destroy(self, seconds: float = 60) -> list[str]:
        return self.workspace.destroy(
            self.runner, remedy="Try it again.", deadline=Deadline.after(seconds), progress=self.said.append
        )

    @property
    def state(self) -> list[str]:
        return self.workspace.in_state(self.runner)


def applying(
    tool: Tool,
    configuration: Path,
    run_folder: Path,
    *,
    suggested: Mapping[str, Any] | None = None,
    given: Mapping[str, Any] | None = None,
    environ: Mapping[str, str] | None = None,
    var_files: Sequence[Path] = (),
    selected: str | None = None,
) -> Applying:
    """Put a configuration into a workspace in `run_folder`; `environ` is added to this process's environment."""
    run_folder.mkdir(mode=0o700, exist_ok=True)
    environ = {**os.environ, "TF_CLI_CONFIG_FILE": os.devnull, **(environ or {})}
    workspace = Workspace.load(run_folder) or Workspace.create(
        run_folder,
        Configuration.read(configuration).with_var_files(var_files),
        tool,
        suggested=suggested or {},
        given=given or {},
        environ=environ,
        choices={"workspace": selected} if selected else None,
    )
    whole = environment(
        environ,
        variables=workspace.variables,
        tags={"nomad-testkit-run": "nt-1"},
        plugins=run_folder.parent / "plugins",
        region="eu-west-1",
        endpoint_url="http://127.31.255.254",
        credentials={"AWS_ACCESS_KEY_ID": "AKIA", "AWS_SECRET_ACCESS_KEY": "hidden"},
    )
    runner = Runner(tool, workspace.directory, whole, workspace.log, workspace.secrets)
    return Applying(workspace, runner, [])
