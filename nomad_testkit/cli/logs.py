"""Show the logs of agents and user data, and the consoles, of one host or of several together."""

import heapq
import queue
import re
import shlex
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

import click

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.cli.group import json_option, main, say, say_json
from nomad_testkit.cli.lookup import (
    chosen_host,
    chosen_run,
    complete_hosts,
    every_host,
    fate,
    name_option,
    opened_cluster,
    require_running,
    runs,
)
from nomad_testkit.cli.options import AGE, Whole
from nomad_testkit.cli.watching import LOOK_SECONDS
from nomad_testkit.cluster.host_watch import CLOUD_INIT_LOG, USER_DATA_LOG
from nomad_testkit.cluster.log_stream import new_lines
from nomad_testkit.errors import AgentApiError, NeedsAccess, TestkitError, UsageError
from nomad_testkit.redaction import redact
from nomad_testkit.targets.base import as_target, instances
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.runs.run import Run
lazy from nomad_testkit.targets.aws.errors import aws_errors_as

LOGS = ("agents", "consul", "nomad", "user-data", "console")
_AGENTS: Mapping[str, Sequence[AgentName]] = {"consul": ["consul"], "nomad": ["nomad"], "agents": AGENTS}
MONITOR_SECONDS = 5.0
_THREADS = 16
_MOST_MONITORED = 50
_STAMP = re.compile(r"^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:[.,]\d+)?)")


def _complete(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    return [*complete_hosts(ctx, param, incomplete), *(log for log in LOGS if log.startswith(incomplete))]


@main.command(short_help="Show host logs.")
@click.argument("words", metavar="[HOST]... [LOG]", nargs=-1, shell_complete=_complete)
@name_option
@click.option("-f", "--follow", is_flag=True, help="Follow new lines until Ctrl-C.")
@click.option("-n", "--lines", type=Whole(min=0), default=100, show_default=True, help="Number of lines to show.")
@click.option("--since", type=AGE, help="Show only lines newer than this, such as 10m or 2h.")
@json_option
def logs(
    words: tuple[str, ...], name: str | None, follow: bool, lines: int, since: float | None, as_json: bool
) -> None:
    """Show the logs of each HOST, or of all running hosts.

    LOG is agents (the default), consul, nomad, user-data or console.

    HOST is a host name, instance id or address. Lines from several hosts are merged by time and prefixed with the
    host's name. The console log is also available for a stopped host. The user-data and console logs have no
    timestamps. Secrets are masked.

    Without SSH, only new agent logs are available. They are streamed for 5 s, or until Ctrl-C with --follow.
    """
    log = words[-1] if words and words[-1] in LOGS else "agents"
    wanted = words[:-1] if words and words[-1] in LOGS else words
    if since is not None and log in ("console", "user-data"):
        raise UsageError(f"--since: found the log {log}, whose lines have no times; expected agents, consul or nomad")
    if as_json and follow:
        raise UsageError("--json: found --follow too, expected one of the two")
    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        hosts = every_host(cluster)
        own = {host.instance_id for host in cluster.own_hosts}
        chosen = [chosen_host(run, hosts, word) for word in wanted]
        chosen = chosen or [host for host in hosts if runs(host) and (host.instance_id in own or not host.has_ssh)]
        if follow and (monitored := sum(not host.has_ssh for host in chosen)) > _MOST_MONITORED:
            raise UsageError(
                f"--follow: expected at most {_MOST_MONITORED} hosts without SSH, found {monitored}; name some. Each "
                "takes one of the 100 connections that Nomad allows this machine"
            )
        streams = [_stream(run, cluster, host, log, lines, since, follow=follow) for host in chosen]
        if not follow and streams:
            with ThreadPoolExecutor(min(_THREADS, len(streams))) as pool:
                streams = list(map(iter, pool.map(list, streams)))
        if as_json:
            logged = {host.name: list(stream) for host, stream in zip(chosen, streams, strict=True)}
            say_json({"run_id": run.run_id, "log": log, "hosts": logged})
        elif len(streams) == 1:
            for line in streams[0]:
                click.echo(line)
        else:
            width = max((len(host.name) for host in chosen), default=0)
            titles = [f"{host.name:{width}}  " for host in chosen]
            for line in _followed(titles, streams) if follow else _interleaved(titles, streams, lines):
                click.echo(line)


def _stream(
    run: Run, cluster: Cluster, one: Host, log: str, lines: int, since: float | None, *, follow: bool
) -> Iterator[str]:
    if log == "console":
        return _console(run, cluster, one, lines, follow=follow)
    host = require_running(run, cluster, one)
    if not host.has_ssh and log in _AGENTS:
        return _monitored(cluster, host, log, lines, follow=follow)
    return _logged(host, log, lines, since, follow=follow)


def _monitored(cluster: Cluster, host: Host, log: str, lines: int, *, follow: bool) -> Iterator[str]:
    """Yield what the agents on a host without SSH log from now on."""
    agents = [agent for agent in _AGENTS[log] if agent in cluster.agents]
    if log == "agents" and "consul" in agents:
        try:
            host.consul.agent()
        except NeedsAccess, AgentApiError:  # no other agent passes on what it logs
            agents.remove("consul")
    seconds = None if follow else MONITOR_SECONDS
    streams = [new_lines(cluster, host, agent, seconds=seconds) for agent in agents]
    logged = (redact(line).strip() for line in _followed([""] * len(streams), streams))
    if follow:
        yield from logged
    elif last := sorted(logged)[-lines or None :]:
        yield from last if lines else ()
    else:
        say(f"{host} has no SSH, and its agents logged nothing in {MONITOR_SECONDS:g} s; --follow waits for more")


def _interleaved(titles: Sequence[str], streams: Sequence[Iterator[str]], lines: int) -> list[str]:
    """Merge the lines of several hosts by time; a line without a time stays behind the one before it."""

    def dated(title: str, stream: Iterator[str]) -> Iterator[tuple[str, str]]:
        last = ""
        for line in stream:
            stamp = _STAMP.match(line)
            last = max(last, stamp[1]) if stamp else last
            yield last, f"{title}{line}"

    every = heapq.merge(*(dated(*pair) for pair in zip(titles, streams, strict=True)), key=lambda pair: pair[0])
    return [line for _, line in every][-lines or None :] if lines else []


def _followed(titles: Sequence[str], streams: Sequence[Iterator[str]]) -> Iterator[str]:
    """Yield the lines of several hosts as they arrive, until all streams end."""
    lines: queue.SimpleQueue[str | BaseException | None] = queue.SimpleQueue()

    def read(title: str, stream: Iterator[str]) -> None:
        try:
            for line in stream:
                lines.put(f"{title}{line}")
        except TestkitError as error:
            lines.put(f"{title}({error})")
        except BaseException as error:
            lines.put(error)
        finally:
            lines.put(None)

    for pair in zip(titles, streams, strict=True):
        threading.Thread(target=read, args=pair, name=f"logs of {pair[0].strip()}", daemon=True).start()
    left = len(streams)
    while left:
        line = lines.get()
        if isinstance(line, BaseException):
            raise line
        if line is None:
            left -= 1
        else:
            yield line


def _logged(host: Host, log: str, lines: int, since: float | None, *, follow: bool) -> Iterator[str]:
    if log == "user-data":
        # Only the user data of the bundled examples has a log of its own.
        path = f'"$(ls {USER_DATA_LOG} 2>/dev/null || echo {CLOUD_INIT_LOG})"'
        program = f"tail -n {lines} {'-F ' if follow else ''}{path}"
    else:
        how = [f"--since=-{since:.0f}s"] if since is not None else []
        how += ["-f"] if follow else []
        units = [f"-u {shlex.quote(unit)}" for unit in host.units(*_AGENTS[log])]
        program = " ".join(["journalctl", *units, "--no-pager -q -o short-iso-precise", f"-n {lines}", *how])
    if follow:
        for line in host.ssh.follow(program, sudo=True):
            yield redact(line)
    else:
        yield from redact(host.run(program, sudo=True).stdout).splitlines()


def _console(run: Run, cluster: Cluster, one: Host, lines: int, *, follow: bool) -> Iterator[str]:
    """Yield the console's last lines, and with `follow` new ones while the instance runs."""
    text = _console_text(cluster, one)
    if not text and not runs(one):
        raise TestkitError(f"{one.name} of {run} {fate(cluster, one.instance)}; its console is gone")
    yield from redact(text).splitlines()[-lines or len(text) :]
    while follow:
        time.sleep(LOOK_SECONDS)
        now = _console_text(cluster, one)
        if now.endswith("\n"):  # else its last line is still being written
            yield from redact(_added(text, now)).splitlines()
            text = now
        states = {each.instance_id: each.state for each in instances(as_target(cluster.target).client, cluster.run_id)}
        follow = states.get(one.instance_id) in ("pending", "running", "stopping")


def _console_text(cluster: Cluster, one: Host) -> str:

    with aws_errors_as(TestkitError, f"the console of {one.name} cannot be read"):
        return as_target(cluster.target, "no console").console(one.instance)


def _added(before: str, now: str) -> str:
    """Return what was added to a text of which only the end is kept.

    >>> _added("a\\nb\\n", "b\\nc\\n")
    'c\\n'
    """
    for start in range(len(before)):
        if now.startswith(before[start:]):
            return now[len(before) - start :]
    return now
