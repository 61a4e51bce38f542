"""The setting `apply_first`: what a team applies with ``-target`` before the rest of its configuration."""

from collections.abc import Mapping, Sequence
from typing import Any

from nomad_testkit.errors import SettingsError, did_you_mean
from nomad_testkit.provision.terraform.config.job_resources import job_address
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.planned import without_indices
from nomad_testkit.settings import Settings

_EXPECTED = "expected the address of a resource or module, as `tofu state list` prints it"


def covers(target: str, address: str) -> bool:
    """Return whether ``-target`` selects an address.

    >>> covers("module.init", 'module.init["a"].aws_s3_bucket.b'), covers("module.in", "module.init.aws_s3_bucket.b")
    (True, False)
    """
    return address == target or address.startswith((f"{target}.", f"{target}["))


def applied_so_far(targets: Sequence[str]) -> str:
    """Say what has been applied when a plan is refused, given the addresses of the stage before it."""
    return f"Only the first stage has been applied: {', '.join(targets)}." if targets else "Nothing has been applied."


def may_declare(root: Module, target: str) -> bool:
    """Return whether a configuration has an address, or may have it in a module or file that was not read."""
    unread = []
    for module in root.walk():
        unread += [f"{module.prefix}module.{name}." for name in module.absent_calls()]
        if module.unread:
            unread.append(module.prefix)
    return without_indices(target) in _declared(root) or without_indices(target).startswith(tuple(unread))


def _declared(root: Module) -> list[str]:
    kinds = ("resource", "data", "module")
    found = (module.prefix + block.address for module in root.walk() for block in module.blocks if block.kind in kinds)
    return list(map(job_address, found))


def refuse_undeclared(root: Module, settings: Settings) -> None:
    """Raise SettingsError for an address that the configuration surely lacks; Terraform would ignore it."""
    for target in settings.apply_first:
        if not may_declare(root, target):
            block, declared = without_indices(target), _declared(root)
            deeper = [address for address in declared if address.endswith(f".{block}")]
            hint = f"; did you mean {deeper[0]}?" if deeper else did_you_mean(block, declared) or f"; {_EXPECTED}"
            raise SettingsError(
                f"{settings.source('apply_first')}: found {target}, which the configuration does not declare{hint}"
            )


def refuse_unplanned(plan: Mapping[str, Any], settings: Settings) -> None:
    """Raise SettingsError for an address that selects nothing in the first plan of a run, such as a wrong index."""
    planned = [job_address(one["address"]) for one in plan.get("resource_changes", ())]
    for target in settings.apply_first:
        is_lookup = without_indices(target).split(".")[-3:-2] == ["data"]  # it selects what the lookup depends on
        if not is_lookup and not any(covers(target, address) for address in planned):
            raise SettingsError(
                f"{settings.source('apply_first')}: found {target}, which selects no resource with these variables; "
                f"{_EXPECTED}, with the index of each module that has count or for_each. Nothing has been applied"
            )
