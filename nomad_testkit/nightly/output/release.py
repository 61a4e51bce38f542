"""The AMIs of a green night, in the forms that the next stage of a pipeline reads."""

from __future__ import annotations

import json
import re

from nomad_testkit.amis.sets import ami_variables
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output.summary import Summary
from nomad_testkit.nightly.request import write_artifact
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.variables.values import Values


def write_release(summary: Summary) -> None:
    """Write the files of a night whose AMIs may ship. Raise OSError."""
    night = summary.night
    if night.is_releasable and night.first.candidate.amis:
        write_artifact(night.first.places.var_file, json.dumps(terraform_variables(night), indent=2) + "\n")
        write_artifact(night.first.places.dotenv, dotenv(night))


def job_outputs(night: Night) -> dict[str, str]:
    """Return the outputs of a CI job; only a night that may be released has AMIs among them."""
    outputs = {"passed": "true" if night.passed else "false"}
    if night.is_releasable and (amis := night.first.candidate.amis):
        outputs |= {_variable(name): ami for name, ami in amis.items()}
        outputs["amis"] = " ".join(amis.values())
    return outputs


def dotenv(night: Night) -> str:
    """Return the AMIs as lines for GitLab's dotenv report."""
    amis = {name: value for name, value in job_outputs(night).items() if name != "passed"}
    return "".join(f"NIGHTLY_{name.upper()}={value}\n" for name, value in amis.items())


def terraform_variables(night: Night) -> dict[str, str]:
    """Return the AMIs by the variables that took them; an AMI that reached its hosts otherwise gets a likely name."""
    (project, plan), amis = night.first.planned, night.first.candidate.amis
    example, settings, recipes = plan.example, project.settings, project.recipes
    taken: dict[str, str] = {}
    if isinstance(example, TerraformExample) and "" in amis:
        values = Values(example, Module.read(example.folder), settings, embedded=False)
        taken = dict.fromkeys(values.agent_image_variables(), amis[""])
    elif isinstance(example, TerraformExample) and amis.keys() == recipes.keys():
        taken = {variable: amis[name] for variable, name in ami_variables(example, settings, recipes).items()}
    others = {_variable(name) + "_id": ami for name, ami in amis.items() if ami not in taken.values()}
    return {**others, **taken}


def _variable(name: str) -> str:
    """Return the name of an AMI's output.

    >>> _variable(""), _variable("gpu-client")
    ('ami', 'ami_gpu_client')
    """
    return f"ami_{re.sub('[^A-Za-z0-9]', '_', name)}" if name else "ami"
