"""Find a repository's clusters, and rank them for a nightly test."""

import math
import re
from contextlib import suppress
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.examples.folders import FILE
from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.onboarding.repository.environments import Environment, environment_of
from nomad_testkit.onboarding.repository.files import folders, text_of
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Instance, Scope
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.example import TerraformExample

_HOSTS = re.compile(r"""\b(resource\s+|")"?aws_(instance|autoscaling_group|spot_instance_request)\b""")
_HOST_MODULES = re.compile(r"(nomad|consul)-cluster|/nomad/aws|terraform-aws-modules/(autoscaling|ec2-instance)")
_OTHER_CLOUDS = re.compile(r'resource\s+"(google_compute|azurerm)_')
_AWS = re.compile(r"""\baws_\w|"aws"|[/-]aws\b""")
_NO_ROOTS = {"modules", "fixtures", "testdata"}


def find_clusters(root: Path) -> list[Path]:
    """List the examples and Terraform's root modules for AWS: the likeliest first, and of these the smallest."""
    likely: dict[Path, int] = {}
    called: set[Path] = set()
    for folder in folders(root):
        with suppress(OSError):
            if source_files(folder):
                modules = [module.folder for module in Module.read(folder).walk()]
                called |= {module.resolve() for module in modules[1:]}
                text = "\n".join(text_of(file) for module in modules for file in source_files(module))
                if _AWS.search(text):
                    has_hosts = _HOSTS.search(text) or (_HOST_MODULES.search(text) and not _OTHER_CLOUDS.search(text))
                    likely[folder] = bool(has_hosts) + ("nomad" in text.lower())
            elif "[groups." in text_of(folder / FILE):
                likely[folder] = 2

    def rank(folder: Path) -> tuple[float, ...]:
        parts, environment = folder.relative_to(root).parts, environment_of_cluster(folder, root)
        # Without a name that tells, a deeper configuration with fewer hosts is more likely a part of a cluster.
        depth = len(parts) if environment == Environment.UNKNOWN else 0
        return -likely[folder], bool(_NO_ROOTS & {*parts}), environment, depth, count_hosts(folder), len(parts)

    return sorted((folder for folder in likely if folder.resolve() not in called), key=lambda one: (rank(one), one))


def may_start_hosts(folder: Path) -> bool:
    """Return whether a directory of `find_clusters` may have machines on AWS, and not only a zone or a bucket."""
    if not source_files(folder):
        return True
    modules = list(Module.read(folder).walk())
    text = "\n".join(text_of(file) for module in modules for file in source_files(module.folder))
    if _HOSTS.search(text):
        return True
    return not _OTHER_CLOUDS.search(text) and any(module.absent_calls() for module in modules)


def is_without_hosts(configuration: Module, root: Path) -> bool:
    """Return whether a configuration is meant to be applied by itself, and starts no machines."""
    text = "\n".join(text_of(file) for module in configuration.walk() for file in source_files(module.folder))
    is_module = bool(_NO_ROOTS & set(configuration.folder.relative_to(root).parts))
    return not (is_module or any(hosts.search(text) for hosts in (_HOSTS, _HOST_MODULES, _OTHER_CLOUDS)))


def is_a_cluster(folder: Path, root: Path) -> bool:
    """Return whether a directory of `find_clusters` is meant to be applied by itself, and starts machines."""
    if _NO_ROOTS & set(folder.relative_to(root).parts):
        return False
    if not source_files(folder):
        return True
    blocks = [block for module in Module.read(folder).walk() for block in module.blocks]
    has_own = any(_HOSTS.match(f"{block.kind} {block.address}") for block in blocks)
    return has_own or any(_HOST_MODULES.search(str(block.body.get("source"))) for block in blocks)


def environment_of_cluster(folder: Path, root: Path) -> Environment:
    """Judge a configuration by its path, or else by a variable such as ``environment`` in its tfvars files."""
    names: list[str] = []
    with suppress(TestkitError, OSError):
        tfvars = TerraformExample.of(folder).configuration.tfvars
        names = [str(one.value) for one in tfvars if one.name in ("env", "environment", "stage")]
    return environment_of([*names, *folder.relative_to(root).parts])


def count_hosts(folder: Path, *var_files: Path) -> float:
    """Return how many hosts a configuration starts; infinity if only Terraform can tell."""
    try:
        example = TerraformExample.of(folder, var_files)
        instances = Scope(Module.read(folder), Inputs(example.variables, {})).walk()
        counted = sum(_hosts(one) for one in instances if one.block.kind == "resource")
        return counted or example.sizes.nomad_servers + example.sizes.nomad_clients or math.inf
    except TestkitError, OSError, UnknownError, TypeError, ValueError:
        return math.inf


def _hosts(resource: Instance) -> int:
    if resource.block.labels[0] == "aws_autoscaling_group":
        return int(resource.get("desired_capacity") or resource.get("min_size") or 0)
    return int(resource.block.labels[0] in ("aws_instance", "aws_spot_instance_request"))
