"""Read a run's state and workspace into the sections of a record."""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from nomad_testkit.baseline.record import Facts, Value
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.views.resources import NULL, OUTPUTS, RESOURCE, VERSIONS
from nomad_testkit.files.git import is_likely_secret
from nomad_testkit.files.git.secret_files import decrypted_near
from nomad_testkit.hcl import var_files
from nomad_testkit.hcl.syntax import read_text, unquoted
from nomad_testkit.provision.terraform.account.setup import states_below
from nomad_testkit.provision.terraform.config.interface import published_modules
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.copy.home_keys import PUBLIC_KEY
from nomad_testkit.provision.terraform.deploy import running_again
from nomad_testkit.provision.terraform.inbound.narrowing import written_state
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.rendered.attributes import Attributes
from nomad_testkit.provision.terraform.rendered.generated import Generated
from nomad_testkit.provision.terraform.state import Resource
from nomad_testkit.provision.terraform.stored import project_top
from nomad_testkit.provision.terraform.variables.tfvars import tfvars_files
from nomad_testkit.provision.terraform.versions import versions_in
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.redaction import HIDDEN, hide_known
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.aws.errors import AWS_ERRORS, code_of
from nomad_testkit.targets.base import Target

_LARGEST_TEMPLATE = 1 << 18


@dataclass(frozen=True)
class Rendered:
    """A deployment of Terraform, as a record needs it."""

    sections: Mapping[str, Facts]
    general: General
    """Names the generated parts of a text after their resources."""
    anonymous: General
    """Takes the generated parts out of a name."""
    secrets: Mapping[str, str] = field(repr=False)
    """What each known secret is, by its value."""


def rendered(run: Run, target: Target) -> Rendered | None:
    """Describe a run; None unless Terraform has deployed it. Raise TerraformError."""
    workspace = Workspace.load(run.folder)
    if workspace is None:
        return None
    modules = workspace.modules()
    with running_again(workspace, run.run_id, target, {}) as runner:
        state = written_state(workspace.state(runner), run)
        outputs = _outputs_of_modules(workspace, modules, runner)
    own = [str(workspace.directory), *(block for block in target.inbound_cidrs if block.endswith("/32"))]
    if (key := workspace.folder / PUBLIC_KEY).exists():
        own.append(key.read_text().strip())
    source = _source(workspace, modules)
    values = "\n".join(map(var_files.read_text, [*tfvars_files(workspace.directory), *workspace.users_var_files()]))
    generated = Generated(state, modules, source, own, values=values, below=states_below(run, target))
    attributes = Attributes(generated, source)
    sections = {
        f"{RESOURCE} {hide_known(generated.anonymous(one.address))}": attributes.of(_with_user_data(one, target))
        for one in state.resources
    }
    for name, value in state.outputs.items():
        outputs[name] = HIDDEN if name in state.sensitive else attributes.fact(name, value, is_sensitive=False)
    # A state leaves out the outputs that are null.
    for block in modules.of_kind("output"):
        if state.outputs.get(block.labels[0]) in (None, ""):
            outputs[block.labels[0]] = NULL
    sections |= {OUTPUTS: outputs, VERSIONS: versions_in(workspace.directory)}
    secrets = dict.fromkeys(workspace.secrets, "a sensitive variable") | generated.secrets
    return Rendered(sections, generated.general, generated.anonymous, secrets)


def _with_user_data(resource: Resource, target: Target) -> Resource:
    """Fetch the user data of which the state has only a hash, as before version 6 of the AWS provider."""
    values = resource.values
    if not re.fullmatch("[0-9a-f]{40}", str(values.get("user_data"))):
        return resource
    try:
        if resource.type == "aws_launch_configuration":
            found = target.client("autoscaling").describe_launch_configurations(LaunchConfigurationNames=[values["id"]])
            text = found["LaunchConfigurations"][0].get("UserData")
        else:
            instance = values.get("spot_instance_id") or values["id"]
            found = target.client("ec2").describe_instance_attribute(InstanceId=instance, Attribute="userData")
            text = found.get("UserData", {}).get("Value")
    except AWS_ERRORS as error:
        return replace(resource, values={**values, "user_data": None, "unreadable user data": code_of(error)})
    return replace(resource, values={**values, "user_data": text})


def _source(workspace: Workspace, modules: Module) -> str:
    """Return the text of the modules, and of their scripts and templates; not that of a file that git encrypts."""
    decrypted = decrypted_near(workspace.origin.resolve())
    texts: list[str] = []
    for folder in {module.folder for module in modules.walk()}:
        texts += [read_text(file) for file in source_files(_as_written(folder, workspace)) if file not in decrypted]
    encrypted = {file.name for file in decrypted}  # the copy has them at other paths
    written = {workspace.directory / path for path in workspace.files_written()}
    code = "".join(texts)
    for file in workspace.folder.glob("source/**/*"):
        is_secret = is_likely_secret(file) or file.name in encrypted
        is_template = file.name in code and file not in written and not is_secret
        if is_template and file.is_file() and file.stat().st_size <= _LARGEST_TEMPLATE:
            texts.append(file.read_text(errors="replace"))
    return "\n".join(texts)


def _as_written(folder: Path, workspace: Workspace) -> Path:
    """Return the user's own directory of a module, if there is one: the copy has ids of this one deployment."""
    path = os.path.relpath(folder.resolve(), workspace.directory.resolve())
    own = (workspace.origin.resolve() / path).resolve()
    return own if own.is_dir() and not path.startswith(".terraform") else folder


def _outputs_of_modules(workspace: Workspace, modules: Module, runner: Runner) -> dict[str, Value]:
    """Ask the program which outputs of the published modules that the root calls are null; a state has none of them."""
    public = published_modules(workspace.origin, project_top(workspace.origin))
    tests = {}
    for name, child in modules.children.items():
        if (workspace.origin / unquoted(str(child.call.get("source")))).resolve() not in public:
            continue
        calls = f"module.{name}" if child.call.keys() & {"count", "for_each"} else f"[module.{name}]"
        for block in child.of_kind("output"):
            output = block.labels[0]
            tests[f"module.{name}.{output}"] = f"try(anytrue([for one in {calls} : one.{output} == null]), false)"
    if not tests:
        return {}
    items = ", ".join(f'"{key}" = nonsensitive(sensitive({test}))' for key, test in tests.items())
    answer = runner.ask("console", "-no-color", *workspace.var_files(), stdin=f"{{ {items} }}")
    null = re.findall(r'"(\S+)" = true', answer)
    return {key: NULL if key in null else "set" for key in tests}
