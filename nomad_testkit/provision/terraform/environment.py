"""The environment of Terraform and OpenTofu: the user's, without variables that change a run or its output."""

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from nomad_testkit.ec2.aws_variables import bypassing, with_credentials
from nomad_testkit.provision.terraform.config.module_tree import DEFAULT_WORKSPACE, selected_workspace
from nomad_testkit.provision.terraform.variables.tfvars import VARIABLE

RUN_DEFAULT_TAG = "TF_AWS_DEFAULT_TAGS_"
"""Prefix of a default tag's key: the AWS provider tags every resource that supports default tags (since 5.62:
https://registry.terraform.io/providers/hashicorp/aws/latest/docs#default_tags-configuration-block); auto scaling
groups do not."""
_DROPPED = ("TF_LOG", "TF_CLI_ARGS", VARIABLE, "TF_DATA_DIR", "TF_WORKSPACE", "TF_INPUT", "TF_IN_AUTOMATION")
"""Prefixes to remove. The rest stays: mirrors, tokens and state encryption are part of a user's set-up."""


def environment(
    environ: Mapping[str, str],
    *,
    variables: Mapping[str, str],
    tags: Mapping[str, str],
    plugins: Path,
    region: str,
    endpoint_url: str | None,
    credentials: Mapping[str, str] | None,
) -> dict[str, str]:
    """Return a program's environment; `credentials` replace all of the user's AWS settings.

    `variables` become TF_VAR_…; `plugins` is the provider cache, unless the user has set one.
    """
    kept = {name: value for name, value in environ.items() if not name.startswith(_DROPPED)}
    if credentials is not None:
        kept = with_credentials(kept, credentials)
    if endpoint_url is not None:
        if credentials is not None:
            kept = {name: value for name, value in kept.items() if not bypassing([name])}
        kept["AWS_ENDPOINT_URL"] = endpoint_url
    kept.setdefault("TF_PLUGIN_CACHE_DIR", str(plugins))
    # Each start of the AWS provider builds its whole schema; Go's default spends a third of that time on garbage.
    kept.setdefault("GOGC", "300")
    return (
        kept
        | {
            "AWS_REGION": region,
            "AWS_DEFAULT_REGION": region,
            "CHECKPOINT_DISABLE": "1",
            "TF_IN_AUTOMATION": "1",
            "TF_INPUT": "0",
        }
        | {f"{RUN_DEFAULT_TAG}{key}": value for key, value in tags.items()}
        | {f"{VARIABLE}{name}": value for name, value in variables.items()}
    )


def ignored_values(environ: Mapping[str, str]) -> list[str]:
    """List the variables TF_CLI_ARGS… that assign values, which a run does not pass on.

    >>> ignored_values({"TF_CLI_ARGS_apply": "-var-file=prod.tfvars", "TF_CLI_ARGS": "-no-color"})
    ['TF_CLI_ARGS_apply']
    """
    return [name for name, text in environ.items() if name.startswith("TF_CLI_ARGS") and re.search(r"-var\b", text)]


def other_workspace(environ: Mapping[str, str], folder: Path, chosen: str = DEFAULT_WORKSPACE) -> str:
    """Describe the workspace that the user has selected in Terraform; empty for the default one and the `chosen` one.

    >>> other_workspace({"TF_WORKSPACE": "test"}, Path("infra"))
    'TF_WORKSPACE=test'
    """
    name = environ.get("TF_WORKSPACE") or selected_workspace(folder)
    if name in (DEFAULT_WORKSPACE, chosen):
        return ""
    return f"TF_WORKSPACE={name}" if environ.get("TF_WORKSPACE") else f"the selected workspace {name}"


def variable_text(value: Any) -> str:
    """Format a value for TF_VAR_…: a string unchanged, everything else as JSON, which is valid HCL.

    >>> variable_text(["10.0.0.0/8"]), variable_text("a b"), variable_text(3)
    ('["10.0.0.0/8"]', 'a b', '3')
    """
    return value if isinstance(value, str) else json.dumps(value)
