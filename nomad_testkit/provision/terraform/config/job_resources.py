"""The `nomad_job` resources of a configuration, and the names of the `terraform_data` that stand in for them."""

import re

from nomad_testkit.hcl.syntax import read_text
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files

NOMAD_JOB, STAND_IN = "nomad_job", "terraform_data"
PREFIX = f"{NOMAD_JOB}__"
"""Of the name of a stand-in, before the name of its job's resource."""


def stand_in_address(address: str) -> str:
    """Return the address that something has in a run's copy.

    >>> stand_in_address('module.api.nomad_job.api["a"]'), stand_in_address("data.nomad_job.api")
    ('module.api.terraform_data.nomad_job__api["a"]', 'data.nomad_job.api')
    """
    return re.sub(rf"(?<![\w-])(?<!\bdata\.)(?<!\bmodule\.){NOMAD_JOB}\.", f"{STAND_IN}.{PREFIX}", address, count=1)


def job_address(address: str) -> str:
    """Return the address that a stand-in's job has in the user's configuration."""
    return address.replace(f"{STAND_IN}.{PREFIX}", f"{NOMAD_JOB}.", 1)


def job_resources(root: Module) -> list[str]:
    """List the addresses of the `nomad_job` blocks in all modules."""
    found = (one.prefix + block.address for one in root.walk() for block in one.of_kind("resource", NOMAD_JOB))
    return list(dict.fromkeys(found))


def can_stand_in(root: Module) -> bool:
    """Return whether a run can replace a configuration's jobs; it does not rewrite files in the JSON syntax."""
    in_json = (file for module in root.walk() for file in source_files(module.folder) if file.suffix == ".json")
    return not any(NOMAD_JOB in read_text(file) for file in in_json)
