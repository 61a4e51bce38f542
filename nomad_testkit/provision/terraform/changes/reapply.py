"""Apply a deployed configuration again, and let it replace its hosts in its own way."""

import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nomad_testkit.changes.log import changes_hosts
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import (
    UsageError,
)
from nomad_testkit.events import Progress
from nomad_testkit.interrupts import termination_raises
from nomad_testkit.provision.terraform.changes.next_apply import NextInputs, next_apply_of
from nomad_testkit.provision.terraform.changes.rollout_watch import RolloutWatch
from nomad_testkit.provision.terraform.changes.second_plan import Change
from nomad_testkit.redaction import redact

logger = logging.getLogger(__name__)

_TEMPLATES = ("aws_launch_template.", "aws_launch_configuration.")


@dataclass(frozen=True)
class Reapplied:
    """What another apply has done to a cluster."""

    changes: Sequence[Change]
    """Its plan, without secrets."""
    replaced: Sequence[Host]
    """The earlier hosts that are gone."""
    launched: Sequence[Host]
    kept: Sequence[Host]
    quorum_lost: Sequence[str] = ()
    """The agents that were seen without a quorum; only `allow_quorum_loss` lets that pass."""

    @property
    def note(self) -> str:
        """Why no host was replaced; empty if one was."""
        if self.replaced:
            return ""
        if not self.changes:
            return "the apply replaced no host: its plan was empty"
        templates = [one.address for one in self.changes if any(kind in one.address for kind in _TEMPLATES)]
        if not templates:
            return "the apply replaced no host: it changed no instance, launch template or launch configuration"
        return (
            f"the apply replaced no host, although it changed {', '.join(templates)}. An auto scaling group replaces "
            "its hosts only with an instance_refresh block, and only if the version of its launch template changes: "
            'use latest_version instead of "$Latest". operations.roll replaces them without one'
        )


@changes_hosts
def reapply(
    cluster: Cluster,
    variables: Mapping[str, Any] | None = None,
    *,
    ami: str | None = None,
    directory: str | Path | None = None,
    var_files: Sequence[str | Path] = (),
    allow_quorum_loss: bool = False,
    allow_outside: Collection[str] = (),
    provider_version: Mapping[str, str] | None = None,
    within: float = 3600.0,
    progress: Progress = logger.info,
    before_apply: Callable[[], object] | None = None,
    amis: Mapping[str, str] | None = None,
) -> Reapplied:
    """Apply a cluster's Terraform configuration again, and watch until its groups have settled and it is healthy.

    `variables`, `var_files`, `ami` and `directory`, such as the module's next version, change the inputs; all others
    stay those of the last apply. `allow_outside` and `provider_version` add to the settings of these names.
    `before_apply` is called once the plan is accepted, before anything changes.
    `amis` has new AMIs for some roles, by the names of the setting `amis`.

    Raise QuorumAtRisk, before anything changes, if the plan takes down a quorum of servers at once and
    `allow_quorum_loss` is not set; Lacking if Terraform did not deploy the cluster; UsageError for other bad input;
    TerraformError if the plan or the apply fails; and BrokenError, CheckFailed or, after `within` seconds, WaitTimeout.

    >>> assert reapply(nomad_cluster, ami="ami-0123456789abcdef0").replaced  # doctest: +SKIP
    """

    def say(line: str) -> None:
        progress(redact(line))

    values = dict(variables or {})
    inputs = NextInputs(
        values, _chosen_ami(ami, values, amis), amis, directory, var_files, allow_outside, provider_version or {}
    )
    with termination_raises(), next_apply_of(cluster, inputs, within, say) as next_apply:
        next_apply.allow_quorum_loss = allow_quorum_loss
        plan = next_apply.first_plan()
        next_apply.accept(plan)
        if before_apply is not None:
            before_apply()
        watch = next_apply.apply(plan)
    result = _result(next_apply.changes, watch)
    if not result.note:
        say(f"{len(result.replaced)} hosts are gone, {len(result.launched)} are new and {len(result.kept)} were kept")
    elif progress == logger.info:  # nobody reads the progress
        logger.warning("%s", result.note)
    else:
        say(result.note)
    return result


def _chosen_ami(ami: str | None, variables: Mapping[str, Any], amis: Mapping[str, str] | None) -> str | None:
    """Return the new AMI of all hosts, if there is one. Raise UsageError for arguments that contradict each other."""
    if ami and variables.get("ami_id", ami) != ami:
        raise UsageError(f"found ami={ami!r} and ami_id={variables['ami_id']!r}; expected only one of them")
    ami = variables.get("ami_id") or ami
    if ami and amis:
        raise UsageError(f"found ami={ami!r} and amis={amis!r}; expected only one of them")
    return ami


def _result(changes: Sequence[Change], watch: RolloutWatch) -> Reapplied:
    hosts = watch.cluster.hosts
    running = {host.instance_id for host in hosts}
    return Reapplied(
        changes,
        replaced=[host for host in watch.before.values() if host.instance_id not in running],
        launched=[host for host in hosts if host.instance_id not in watch.before],
        kept=[host for host in hosts if host.instance_id in watch.before],
        quorum_lost=tuple(watch.quorum_lost),
    )
