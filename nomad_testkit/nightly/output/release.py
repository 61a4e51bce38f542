"""The AMIs of a green night, in the forms that the next stage of a pipeline reads."""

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
    if amis := released_amis(night):
        write_artifact(night.first.places.var_file, json.dumps(terraform_variables(night), indent=2) + "\n")
        write_artifact(night.first.places.dotenv, "".join(f"NIGHTLY_{name.upper()}={amis[name]}\n" for name in amis))


def released_amis(night: Night) -> dict[str, str]:
    """Return the AMIs as the outputs of a CI job; none unless the night may be released."""
    amis = night.first.candidate.amis
    if not (night.is_releasable and amis):
        return {}
    return {_variable(name): ami for name, ami in amis.items()} | {"amis": " ".join(amis.values())}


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
