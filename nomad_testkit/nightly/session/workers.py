"""Decide which suites get a worker of pytest-xdist, each with its own embedded EC2 and its own cluster."""

import os

from nomad_testkit.bundled_suites import AMI, ROLLOUT, SUITES
from nomad_testkit.examples.example import Example
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.own_code import why_one_cluster, why_one_process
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


def later_suites(example: ExampleRun) -> list[str]:
    """List the suites that restart agents or hosts, and that the plain run has after others on the same cluster."""
    planned = [
        (suite.name, one) for suite in SUITES if suite.name in example.planned[1].suites for one in suite.modules
    ]
    on_cluster = [(name, one) for name, one in planned if one not in (AMI, ROLLOUT) and one.name not in example.spared]
    if all(module.disruption for _, module in on_cluster):
        return []
    return list(dict.fromkeys(name for name, module in on_cluster if module.disruption))


def why_no_second_cluster(example: ExampleRun, clusters: int) -> str:
    """Return why the `later_suites` cannot have the last of so many clusters; empty if they can."""
    if example.may_leave:
        return "only the comparison shows whether all suites run"
    if any(map(home_of, example.candidate.amis.values())):
        return "the AMI exists in only one embedded EC2"
    return why_one_cluster(*example.planned) or why_in_turn(example, clusters)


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
    if reason := why_one_process(project):
        return reason
    if len(os.sched_getaffinity(0)) < clusters:
        return "this machine has one processor" if clusters == 2 else "this machine has too few processors"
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
