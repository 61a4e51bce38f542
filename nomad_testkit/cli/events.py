"""What has happened to a cluster: instances, nodes, evaluations and tasks, in the order of time."""

import textwrap
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any, NamedTuple

import click

from nomad_testkit.cli.group import answer, json_option, main, say, visible_width
from nomad_testkit.cli.lookup import GONE, chosen_run, every_host, named_run, opened_cluster
from nomad_testkit.cli.options import AGE
from nomad_testkit.cli.watching import LOOK_SECONDS
from nomad_testkit.cluster.groups import group_activities, with_names
from nomad_testkit.errors import AgentApiError
from nomad_testkit.targets.base import as_target, find_instances
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host


class LoggedEvent(NamedTuple):
    """One event."""

    at: float
    """In seconds since the epoch."""
    source: str
    """``ec2``, ``node``, ``job`` or ``task``."""
    about: str
    what: str


@main.command(short_help="Show what happened to the cluster.")
@named_run
@click.option("--since", type=AGE, help="Show only events newer than this, such as 10m or 2h.")
@click.option("-f", "--follow", is_flag=True, help="Follow new events until Ctrl-C.")
@json_option
def events(name: str | None, since: float | None, follow: bool, as_json: bool) -> None:
    """Show the events of instances, auto scaling groups, Nomad nodes, evaluations and tasks, sorted by time.

    Times are UTC. Nomad garbage-collects evaluations and allocations a few hours after they finish.
    """
    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        began = time.time() - since if since is not None else 0.0
        logged = [event for event in _logged_events(cluster) if event.at >= began]
        text = "\n".join(map(described, logged)) or "no event"
        answer({"run_id": run.run_id, "events": [event._asdict() for event in logged]}, text, as_json=as_json)
        known = set(logged)
        while follow and not as_json:
            time.sleep(LOOK_SECONDS)
            new = [event for event in _logged_events(cluster) if event not in known]
            known |= set(new)
            for event in new:
                if event.at >= began:
                    click.echo(described(event))


def described(one: LoggedEvent) -> str:
    """Describe an event in one line, which a terminal shows wrapped beside the time.

    >>> described(LoggedEvent(0.25, "ec2", "clients-0", "launched"))
    '01-01 00:00:00  ec2   clients-0: launched'
    """
    head = f"{datetime.fromtimestamp(one.at, UTC):%m-%d %H:%M:%S}  {one.source:4}  "
    line = " ".join(f"{one.about}: {one.what}".split())
    width = max(visible_width(len(head) + len(line)), 2 * len(head))
    return textwrap.fill(line, width, initial_indent=head, subsequent_indent=" " * len(head), break_on_hyphens=False)


def _logged_events(cluster: Cluster) -> list[LoggedEvent]:
    hosts = every_host(cluster)
    logged = [*_of_ec2(cluster, hosts), *_of_groups(cluster)] if cluster.has("ec2") else []
    try:
        if cluster.nomad_servers:
            logged += _of_nodes(cluster.nomad, cluster.names)
            logged += _of_jobs(cluster.nomad, cluster.names)
    except AgentApiError as error:
        say(f"the events of Nomad are missing: {error}")
    return sorted(set(logged))


def _of_ec2(cluster: Cluster, hosts: list[Host]) -> Iterator[LoggedEvent]:
    known = [host.instance_id for host in hosts if host.instance.state != GONE]
    instances = find_instances(as_target(cluster.target).client("ec2"), ids=known) if known else {}
    for instance_id, facts in instances.items():
        about = with_names(instance_id, cluster.names)
        yield LoggedEvent(facts["LaunchTime"].timestamp(), "ec2", about, "launched")
        reason = facts.get("StateTransitionReason", "")
        stamp = reason.rpartition("(")[2].removesuffix(")").removesuffix(" GMT").removesuffix(" UTC")
        try:
            at = datetime.fromisoformat(f"{stamp}+00:00").timestamp()
        except ValueError:
            continue
        yield LoggedEvent(at, "ec2", about, f"{facts['State']['Name']}: {reason.rpartition(' (')[0]}")


def _of_groups(cluster: Cluster) -> Iterator[LoggedEvent]:
    for group, activity in group_activities(as_target(cluster.target).client, cluster.run_id):
        what = with_names(activity.get("Description") or activity["StatusCode"], cluster.names)
        cause = f" ({activity['StatusMessage']})" if activity.get("StatusMessage") else ""
        yield LoggedEvent(activity["StartTime"].timestamp(), "ec2", f"group {group}", f"{what}{cause}")


def _of_nodes(nomad: Any, names: dict[str, str]) -> Iterator[LoggedEvent]:
    for stub in nomad.nodes():
        about = with_names(stub["Name"], names)
        for event in nomad.node(stub["ID"]).get("Events") or ():
            at = datetime.fromisoformat(event["Timestamp"]).timestamp()
            yield LoggedEvent(at, "node", about, f"{event['Subsystem']}: {event['Message']}")


def _of_jobs(nomad: Any, names: dict[str, str]) -> Iterator[LoggedEvent]:
    for row in nomad.get("/v1/evaluations"):
        why = f": {row['StatusDescription']}" if row.get("StatusDescription") else ""
        lacking = ", ".join(row.get("FailedTGAllocs") or ())
        why += f"; not placed: {lacking}" if lacking else ""
        at = row.get("CreateTime", 0) / 1e9
        yield LoggedEvent(at, "job", row.get("JobID") or "-", f"{row['TriggeredBy']}: evaluation {row['Status']}{why}")
    for row in nomad.get("/v1/allocations"):
        where = names.get(row.get("NodeName", ""), row.get("NodeName", ""))
        for task, state in (row.get("TaskStates") or {}).items():
            for event in state.get("Events") or ():
                said = event.get("DisplayMessage") or event.get("Message") or ""
                what = f"{task} on {where}: {event['Type']}" + (f": {said}" if said else "")
                yield LoggedEvent(event.get("Time", 0) / 1e9, "task", row["Name"], what)
