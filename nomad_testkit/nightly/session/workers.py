"""Decide which suites get a worker of pytest-xdist, each with its own embedded EC2 and its own cluster."""

from __future__ import annotations

import os

from nomad_testkit.bundled_suites import AMI, ROLLOUT, SUITES
from nomad_testkit.examples.example import Example
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.targets.embedded import capacity
from nomad_testkit.targets.embedded.imported import home_of
from nomad_testkit.targets.embedded.target import EmbeddedTarget

_USUAL_SIZES = {"nomad_servers": 3, "nomad_clients": 6}
_SPARE_BYTES = 3 * 2**29
"""For a cloud, and a run of Terraform with the AWS provider."""


def has_rollout(example: ExampleRun) -> bool:
    """Return whether the suite `rollout` deploys a cluster, and other suites run too."""
    (project, plan), start = example.planned, example.start
    if "rollout" not in plan.suites or len(plan.suites) == 1 or ROLLOUT.name in example.spared:
        return False
    # With one server only a configuration is upgraded, and otherwise a worker would only cost its start.
    return bool(start.configuration or (start.amis and project.settings.servers != 1))


def can_use_second_cluster(example: ExampleRun) -> bool:
    """Return whether the suites that restart agents and hosts could run beside the others."""
    if example.may_leave:  # only the comparison shows whether they run at all
        return False
    if any(map(home_of, example.candidate.amis.values())):  # both clusters would be in that AMI's cloud
        return False
    planned = [module for suite in SUITES if suite.name in example.planned[1].suites for module in suite.modules]
    on_cluster = [module for module in planned if module not in (AMI, ROLLOUT) and module.name not in example.spared]
    return any(module.disruption for module in on_cluster) and not all(module.disruption for module in on_cluster)


def why_in_turn(example: ExampleRun, clusters: int) -> str:
    """Return why so many clusters cannot run at the same time; empty if they can."""
    project, plan = example.planned
    settings = project.settings
    if settings.target != EmbeddedTarget.name:
        return "two copies of a configuration in one account may need the same names"
    if settings.allow_outside:
        return "two copies of the configuration would act on the same things outside the target"
    if not project.allows_workers:
        return "pytest's options decide on its workers"
    if len(os.sched_getaffinity(0)) < clusters:
        return "this machine has one processor"
    # A successor is launched before a host is terminated.
    hosts = clusters * (_hosts_of(plan.example) + 1)
    memory, inotify = capacity.memory(), capacity.inotify()
    if memory is None or memory.hosts < hosts + clusters * _SPARE_BYTES // capacity.HOST_BYTES:
        return "this machine has too little memory for two clusters"
    if inotify is not None and inotify.hosts < hosts:
        return f"two clusters need more {inotify.limit}"
    return ""


def _hosts_of(example: Example | None) -> int:
    """Estimate a cluster's size; of Terraform, only a plan would know it."""
    total = 0
    for role, usual in _USUAL_SIZES.items():
        names = example.size_variables(role) if example else ()
        sizes = [str(example.variables.get(name)) for name in names if example and name]
        total += sum(map(int, sizes)) if sizes and all(map(str.isdecimal, sizes)) else usual
    return total
