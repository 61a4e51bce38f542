"""Plan a deployed configuration again, and list what another apply would change."""

import json
import tempfile
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from nomad_testkit.baseline.host_news import changes_nothing
from nomad_testkit.errors import Lacking
from nomad_testkit.provision.terraform.changes.regrouping import run_tags
from nomad_testkit.provision.terraform.config.providers import aws_providers
from nomad_testkit.provision.terraform.deploy import running_again
from nomad_testkit.provision.terraform.guards.tags import OVERRIDE
from nomad_testkit.provision.terraform.planned import has_mark
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.workspace import Workspace, saved_plan
from nomad_testkit.redaction import HIDDEN, is_secret_name
from nomad_testkit.results.result import DEFECT, FAILED, Result
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Deadline
lazy from nomad_testkit.cluster.cluster import Cluster

OF_A_SECOND_PLAN = "second plan"
"""Begins the subject of a failure."""
_LONGEST_VALUE = 60
_UNKNOWN = "(known after apply)"


@dataclass(frozen=True, slots=True)
class Change:
    """What an apply would do to one resource or output."""

    address: str
    """Such as ``module.servers.aws_instance.this[0]`` or ``output.url``."""
    action: str
    """``create``, ``update``, ``replace``, ``delete``, ``forget`` or ``invoke``."""
    attributes: Mapping[str, str]
    """Each attribute that differs, such as ``tags.Name``, with its old and new value as text, without secrets."""

    def __str__(self) -> str:
        return f"{self.action} {self.address}" + "".join(
            f"\n    {name}: {how}" for name, how in self.attributes.items()
        )


def as_failure(change: Change) -> Result:
    """Return a change that a second apply would make as a failed result."""
    what, _, details = str(change).partition("\n")
    values = tuple(f"{change.action} {name}" for name in change.attributes) or (change.action,)
    cause = f"expected an empty plan; another apply would {what}"
    if attributes := dict.fromkeys(name.partition(".")[0] for name in change.attributes):
        cause += f" ({', '.join(attributes)})"
    return Result(DEFECT, f"{OF_A_SECOND_PLAN}: {change.address}", FAILED, cause, "", values, details, is_of_plan=True)


def pending_changes(cluster: Cluster, *, within: float = 600) -> list[Change]:
    """List what applying a cluster's Terraform configuration again would change; empty if it is idempotent.

    It plans with the variables and the environment of the apply, and changes nothing. Raise Lacking if Terraform did
    not deploy the cluster, and TerraformError if the plan fails or takes more than `within` seconds.

    >>> assert pending_changes(nomad_cluster) == []  # doctest: +SKIP
    """
    workspace = Workspace.load(Run.find(cluster.run_id).folder)
    if workspace is None:
        raise Lacking(f"expected a cluster that Terraform or OpenTofu deployed, found {cluster.run_id}")
    if any(aws_providers(workspace.directory)) and not (workspace.directory / OVERRIDE).exists():
        raise Lacking(f"expected a run of this release, found {cluster.run_id}, whose own tags every plan would remove")
    with running_again(workspace, cluster.run_id, as_target(cluster.target), run_tags(cluster)) as runner:
        return plan(workspace, runner, Deadline.after(within))


def plan(workspace: Workspace, runner: Runner, deadline: Deadline) -> list[Change]:
    """List the changes that a workspace plans. Raise TerraformError if that fails."""
    # Several processes may plan at once: each has its own log, and none writes the state. The plan contains secrets.
    with tempfile.TemporaryDirectory(prefix="plan-", dir=workspace.folder) as scratch:
        document = saved_plan(workspace, replace(runner, log=Path(scratch, "log")), Path(scratch, "plan"), deadline)
    if document is None:
        return []
    changes = changes_in(document, runner.hide)
    return changes if changes or _only_reads(document) else [Change("the state", "update", {})]


def _only_reads(document: Mapping[str, Any]) -> bool:
    """Return whether reads explain why a plan without changes is not empty, as with the data source of a check."""
    resources = document.get("resource_changes", ())
    if any("previous_address" in one or "importing" in one["change"] for one in resources):
        return False
    return any(one["change"]["actions"] != ["no-op"] for one in resources)


def changes_in(document: Mapping[str, Any], hide: Callable[[str], str]) -> list[Change]:
    """List the changes in a plan's JSON: https://developer.hashicorp.com/terraform/internals/json-format."""
    planned = {one["address"]: one["change"] for one in document.get("resource_changes", ())}
    planned |= {f"output.{name}": change for name, change in document.get("output_changes", {}).items()}
    changes = []
    for address, change in planned.items():
        if changes_nothing(change):
            continue
        action = "replace" if len(change["actions"]) > 1 else change["actions"][0]
        before, after, unknown = map(change.get, ("before", "after", "after_unknown"))
        marks = map(change.get, ("before_sensitive", "after_sensitive"))
        secret = address.startswith("output.") and is_secret_name(address.removeprefix("output."))
        differing = _differences((), before, after, unknown, *marks, secret, hide=hide)
        causes = [".".join(map(str, path)) for path in change.get("replace_paths", ())]
        attributes = {}
        for name, how in differing if action in ("update", "replace") else ():
            if any(f"{name}.".startswith(f"{cause}.") for cause in causes):
                attributes[hide(name)] = f"{how}, which forces the replacement"
            elif action == "update" or not how.endswith(_UNKNOWN):  # a replacement computes everything anew
                attributes[hide(name)] = how
        changes.append(Change(hide(address), action, attributes))
    changes += [Change(hide(one["address"]), "invoke", {}) for one in document.get("action_invocations") or ()]
    return changes


def _differences(
    path: tuple[str, ...], before: Any, after: Any, unknown: Any, *sensitive: Any, hide: Callable[[str], str]
) -> Iterator[tuple[str, str]]:
    """Yield the name of each part that differs, and how; `unknown` and `sensitive` are true for such parts."""
    if before == after and not has_mark(unknown):
        return
    name = ".".join(path) or "value"
    if any(marks is True for marks in sensitive):
        yield name, f"{HIDDEN} -> {_UNKNOWN if unknown is True else HIDDEN}"
    elif unknown is not True and (keys := [*_keys(before), *_keys(after), *_keys(unknown)]) and _alike(before, after):
        for key in dict.fromkeys(keys):
            old, new, *marks = (_item(one, key) for one in (before, after, unknown, *sensitive))
            secret = is_secret_name(str(key)) or str(key).startswith("user_data")
            yield from _differences((*path, str(key)), old, new, marks[0], *marks[1:], secret, hide=hide)
    else:
        old, new = (HIDDEN if any(map(has_mark, sensitive)) else _shown(one, hide) for one in (before, after))
        yield name, f"{old} -> {_UNKNOWN if unknown is True else new}"


def _alike(before: Any, after: Any) -> bool:
    return before is None or after is None or type(before) is type(after)


def _keys(value: Any) -> list[Any]:
    return list(value) if isinstance(value, dict) else list(range(len(value))) if isinstance(value, list) else []


def _item(value: Any, key: Any) -> Any:
    return value[key] if key in _keys(value) else None


def _shown(value: Any, hide: Callable[[str], str]) -> str:
    """Return a short value; a long one may be a script or a document with secrets that nobody has marked."""
    if isinstance(value, dict | list) and value:
        return f"({len(value)} items)"
    if isinstance(value, str) and len(value) > _LONGEST_VALUE:
        return f"({len(value)} characters)"
    return json.dumps(hide(value), ensure_ascii=False) if isinstance(value, str) else hide(json.dumps(value))
