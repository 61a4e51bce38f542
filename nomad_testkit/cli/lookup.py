"""Find the run and the host that a user names, and complete their names in a shell."""

import functools
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from typing import Any

import click

from nomad_testkit.cli.group import completing
from nomad_testkit.cli.options import not_empty
from nomad_testkit.cluster.groups import group_names
from nomad_testkit.errors import DeployError, Ec2Error, TestkitError, UsageError, did_you_mean
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.base import as_target, find_instances
lazy from nomad_testkit import targets
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.ec2.cut_off import is_cut_off, living_warden
lazy from nomad_testkit.provision.terraform.changes.regrouping import regroup_after_kill
lazy from nomad_testkit.targets import Source
lazy from nomad_testkit.targets.aws.errors import aws_errors_as
lazy from nomad_testkit.targets.network import Instance

GONE = "gone"
"""The state of an instance that the API has forgotten, as AWS does about an hour after termination."""


complete_runs = completing(lambda: [run.name or run.run_id for run in Run.usable()])
"""Completes the names of runs, or the ids of runs without a name."""


def complete_hosts(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete the names of a run's hosts, and their instance ids if the user began one."""
    name = ctx.params.get("name")
    try:
        description = chosen_run(name).description()
    except TestkitError:
        return []
    hosts = [(host["instance_id"], host["group"]) for host in description.get("hosts", ())]
    # Only the hosts of an example are numbered; the others have the names of their agents.
    names = (
        group_names(hosts) if description.get("ssh_user") else {instance_id: instance_id for instance_id, _ in hosts}
    )
    choices = [*names.values(), *(names if incomplete else ())]
    return [name for name in choices if name.startswith(incomplete)]


name_option = click.option(
    "--name",
    metavar="NAME",
    callback=not_empty,
    shell_complete=complete_runs,
    help="The run's name or id; optional if only one is up.",
)


def named_run(command: Callable[..., Any]) -> Callable[..., Any]:
    """Let a command take a run both as NAME and as --name NAME, and pass it on as `name`."""

    @functools.wraps(command)
    def merged(*arguments: Any, run_name: str | None, name: str | None, **given: Any) -> Any:
        if name and run_name and name != run_name:
            raise click.UsageError(f"expected one run, found two: {run_name} and --name {name}")
        return command(*arguments, name=run_name or name, **given)

    return click.argument(
        "run_name", metavar="[NAME]", required=False, callback=not_empty, shell_complete=complete_runs
    )(name_option(merged))


def chosen_run(name: str | None) -> Run:
    """Return the run with this name or id, by default the only one with a cluster. Raises UsageError."""
    if name is not None:
        return Run.find(name)
    runs = [run for run, description in Run.described(Run.usable()) if description.get("hosts")]
    return the_only(runs)


def the_only(runs: Sequence[Run]) -> Run:
    """Return the only run. Raises TestkitError without a run, and UsageError with several."""
    if not runs:
        raise TestkitError(
            "no cluster is up; `nomad-testkit up INFRASTRUCTURE` deploys one, "
            "and `nomad-testkit connect NAME` finds yours"
        )
    if len(runs) > 1:
        raise UsageError(f"found {len(runs)} runs, expected the name of one of them: {', '.join(map(str, runs))}")
    return runs[0]


@contextmanager
def opened_target(run: Run, *, any_release: bool = False) -> Iterator[Source]:
    """Open the target of a run. Raises Ec2Error if it is gone, and DeployError if its API refuses a call."""
    description = run.description()
    if "target" not in description:
        raise TestkitError(f"{run} has not created anything yet")
    with ExitStack() as stack:
        try:
            target = stack.enter_context(targets.attach_target(description["target"], any_release=any_release))
        except Ec2Error as error:
            called = run.name or run.run_id
            if pid := living_warden(description["target"]):
                ends = f"`nomad-testkit down {called}` ends it"
                waits = "try again when this machine is less busy, or in the container where it was started"
                raise TestkitError(
                    f"the embedded EC2 of {run} runs on as process {pid}, but cannot be used: {error}. "
                    f"{ends if is_cut_off(description['target']) else waits}"
                ) from error
            raise Ec2Error(
                f"{run} is gone with its embedded EC2: {error}. "
                f"`nomad-testkit down {called}` removes it from the list of runs"
            ) from error
        with aws_errors_as(DeployError, f"{run}: the EC2 API refuses a call"):
            yield target


@contextmanager
def opened_cluster(run: Run, *, any_release: bool = False) -> Iterator[Cluster]:
    """Open the cluster of a run, with the hosts that it was deployed with. Raises Ec2Error if it is gone."""
    with opened_target(run, any_release=any_release) as target:
        description = run.description()
        if not description.get("hosts"):
            raise TestkitError(f"{run} has no cluster")
        with closing(Cluster.from_description(description, target=target)) as cluster:
            if "" in cluster.other_groups:  # its last apply has not ended, perhaps because it was killed
                regroup_after_kill(run, cluster)
            yield cluster


def host_facts(host: Host) -> dict[str, Any]:
    """Describe a host in JSON's types."""
    instance = host.instance
    return {
        "name": host.name,
        "instance_id": instance.instance_id,
        "group": instance.group,
        "state": instance.state,
        "private_ip": instance.private_ip,
        "address": host.address,
        "availability_zone": instance.availability_zone,
    }


def runs(host: Host) -> bool:
    """Return whether a host's instance runs."""
    return host.instance.state == "running"


def every_host(cluster: Cluster) -> list[Host]:
    """List all hosts of a run, including those whose instances were stopped or terminated; refresh the cluster."""
    first = cluster.hosts
    cluster.refresh()
    hosts = {host.instance_id: host for host in (*cluster.hosts, *map(cluster.make_host, cluster.stopped))}
    for host in first:
        # The API omits the address of a terminated instance.
        state = hosts[host.instance_id].instance.state if host.instance_id in hosts else GONE
        host.instance = replace(host.instance, state=state)
        hosts[host.instance_id] = host
    return sorted(hosts.values(), key=lambda host: (host.instance.group, _by_number(host.name)))


def _by_number(name: str) -> list[tuple[int, str]]:
    """Return a key that sorts names by the numbers in them.

    >>> sorted(["clients-10", "clients-9", "db"], key=_by_number)
    ['clients-9', 'clients-10', 'db']
    """
    return [(int(part), "") if part.isdecimal() else (0, part) for part in re.split(r"(\d+)", name)]


def chosen_host(run: Run, hosts: Sequence[Host], wanted: str) -> Host:
    """Return a host by its name, instance id or address. Raises UsageError, which suggests the nearest name."""
    for host in hosts:
        if wanted in (host.name, host.instance_id):
            return host
    # A terminated instance may have had the same address.
    for host in sorted(hosts, key=runs, reverse=True):
        if wanted in filter(None, (host.private_ip, host.instance.public_ip, host.address)):
            return host
    names = [host.name for host in hosts]
    every = [*names, *(host.instance_id for host in hosts), *(host.private_ip for host in hosts)]
    listed = f"expected one of {', '.join(names)}" if names else "it has no hosts"
    raise UsageError(f"there is no host {wanted!r} in {run}; {listed}{did_you_mean(wanted, every)}")


def running_host(run: Run, cluster: Cluster, wanted: str) -> Host:
    """Return a running host. Raises TestkitError, which says what became of one that does not run."""
    return require_running(run, cluster, chosen_host(run, every_host(cluster), wanted))


def require_running(run: Run, cluster: Cluster, host: Host) -> Host:
    """Return the host, if it runs. Raises TestkitError as `running_host`."""
    if not runs(host):
        raise TestkitError(f"{host.name} ({host.instance_id}) of {run} {fate(cluster, host.instance)}")
    return host


def fate(cluster: Cluster, instance: Instance) -> str:
    """Return the state of an instance that does not run, and the reason."""
    if instance.state == GONE:
        return "is gone: the API forgets an instance some time after its termination"
    if not cluster.has("ec2"):
        return f"is {instance.state}, according to the other agents"
    facts = find_instances(as_target(cluster.target).client("ec2"), ids=[instance.instance_id])[instance.instance_id]
    reason = facts.get("StateTransitionReason") or facts.get("StateReason", {}).get("Message")
    return f"is {instance.state}" + (f": {reason}" if reason else "")
