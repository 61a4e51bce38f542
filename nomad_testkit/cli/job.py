"""Run, inspect and stop jobs."""

import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

import click

from nomad_testkit.cli.group import answer, columns, fail_if, json_option, main, say, say_json
from nomad_testkit.cli.lookup import chosen_run, name_option, opened_cluster
from nomad_testkit.cli.options import Assignment, Duration, Whole, say_ignored
from nomad_testkit.cluster.groups import with_names
from nomad_testkit.errors import (
    AgentApiError,
    BrokenError,
    CheckFailed,
    TestkitError,
    UsageError,
    WaitTimeout,
    WriteRefused,
    full_message,
    near_miss,
)
from nomad_testkit.jobs.copies import own_namespace
from nomad_testkit.jobs.files import Text
from nomad_testkit.jobs.job import Job, parse
from nomad_testkit.jobs.owner import SUBMITTED
from nomad_testkit.jobs.task_output import note_failed_tasks
from nomad_testkit.jobs.versions import submitted_version
from nomad_testkit.redaction import redact
from nomad_testkit.wait import Deadline, Ok, Pending, either, wait_until
lazy from nomad_testkit.agents.clients.nomad import NomadClient
lazy from nomad_testkit.checks.allocations import ParsedAllocation
lazy from nomad_testkit.checks.causes import explained_state, remedy_for
lazy from nomad_testkit.checks.job_state import Goal
lazy from nomad_testkit.checks.placement import lacks_room
lazy from nomad_testkit.checks.scheduling import JobState, judge_state, why_no_place
lazy from nomad_testkit.cluster.check import Verdict
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.examples.example import Example
lazy from nomad_testkit.jobs.crashes import require_no_crash
lazy from nomad_testkit.runs.run import Run
lazy from nomad_testkit.scenarios.jobs.health import instances_of, why_unhealthy
lazy from nomad_testkit.scenarios.jobs.outcome import FAILS
lazy from nomad_testkit.scenarios.jobs.proof import Proof, prove
lazy from nomad_testkit.targets.embedded.registry import load_job_images

Json = dict[str, Any]
_LEAST_READ = 1 << 16
"""Bytes of a log that are read at first."""
_FINITE = ("batch", "sysbatch")
namespace_option = click.option(
    "--namespace", metavar="NAMESPACE", help="The job's namespace; a connected cluster defaults to the connection's."
)


@main.group()
def job() -> None:
    """Run, inspect and stop jobs."""


@job.command(short_help="Submit a job, and wait until it runs.")
@click.argument("file", type=click.Path())
@name_option
@namespace_option
@click.option(
    "--var",
    "variables",
    multiple=True,
    type=Assignment("KEY=VALUE, such as count=3"),
    metavar="KEY=VALUE",
    help="Set a variable; can be repeated.",
)
@click.option(
    "--var-file",
    "var_files",
    multiple=True,
    type=click.Path(exists=True, dir_okay=False),
    help="Read variables from an HCL or JSON file; can be repeated, and the last one wins.",
)
@click.option(
    "--timeout",
    type=Duration(),
    default=60.0,
    show_default=True,
    help="How long to wait for the job.",
)
@click.option("--detach", is_flag=True, help="Do not wait for the job.")
@click.option(
    "--force",
    is_flag=True,
    help="On a connected cluster, allow replacing or preempting another job, or possibly joining a service.",
)
@json_option
def run(
    file: str,
    name: str | None,
    namespace: str | None,
    variables: Sequence[tuple[str, str]],
    var_files: Sequence[str],
    timeout: float,
    detach: bool,
    force: bool,
    as_json: bool,
) -> None:
    """Submit the job in FILE, and wait until it is deployed, or until a batch job is complete.

    FILE is an HCL file, a JSON file as printed by `nomad job inspect` or `nomad job run -output`, or a bundled
    job: bundled:web, bundled:batch or bundled:exec. If the job cannot be placed, its deployment fails or needs a
    promotion, or a task fails, Nomad's reasons are shown and the exit code is 1. So it is if a check of a service
    fails, or a host's firewall cuts it off. The job stays registered, as with `nomad job run`.

    Variables work as with `nomad job run`: --var overrides --var-file, which overrides NOMAD_VAR_name in the
    environment. The job declares their types.
    """
    if not var_files:
        say_ignored(["nomad_job_var_file"], "pass a file with --var-file")
    chosen = chosen_run(name)
    with opened_cluster(chosen) as cluster:
        cluster.refresh()
        texts: Json = {key.strip(): Text(text) for key, text in variables}
        spec = parse(cluster.nomad, file, var_files=var_files, **texts)
        submitted = job_to_run(cluster.nomad, spec, namespace, force=force)
        load_job_images(cluster.target, submitted.spec, say, anew=True)
        registered = submitted.nomad.register(submitted.spec)
        failure = None
        if not (detach or not registered.get("EvalID")):  # a periodic or parameterized job has none
            try:
                deadline = Deadline.after(timeout)
                _await(submitted, submitted_version(submitted, registered)["Version"], deadline, chosen, cluster)
                _prove(submitted, deadline, cluster)
            except (BrokenError, CheckFailed, WaitTimeout) as error:
                note_failed_tasks(error, submitted)
                failure = with_names(full_message(error), cluster.names)
        shown = _allocations(submitted)
        answer(_described(submitted, shown, failure), _text(submitted, shown, cluster.names), as_json=as_json)
        elsewhere = submitted.namespace if submitted.namespace != cluster.nomad.namespace else None
    if failure is not None:
        stop = stop_command(submitted.id, name, elsewhere)
        raise TestkitError(f"{failure}\nthe job stays registered; `{stop}` stops it")


def _complete(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete the jobs of the cluster, if it answers."""
    try:
        with opened_cluster(chosen_run(ctx.params.get("name"))) as cluster:
            return sorted({stub["ID"] for stub in list_jobs(cluster.nomad) if stub["ID"].startswith(incomplete)})
    except TestkitError:
        return []


@job.command(short_help="List the jobs, or the allocations of one.")
@click.argument("job_id", metavar="[JOB]", required=False, shell_complete=_complete)
@name_option
@namespace_option
@json_option
def status(job_id: str | None, name: str | None, namespace: str | None, as_json: bool) -> None:
    """List the jobs, or the allocations of JOB with their nodes and last task events.

    The exit code is 1 if an allocation of JOB cannot be placed or does not run.
    """
    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        cluster.refresh()
        if job_id is None:
            rows = [_summary(stub) for stub in list_jobs(cluster.nomad, namespace)]
            head = ["JOB", "TYPE", "STATUS", "RUNNING", "WANTED", "NAMESPACE"]
            table = columns([head, *([str(value) for value in row.values()] for row in rows)])
            nothing = "found no job; run one with `nomad-testkit job run FILE`"
            answer({"jobs": rows}, table if rows else nothing, as_json=as_json)
            return
        found = find_job(cluster.nomad, job_id, namespace)
        state = _state(run, cluster, found)
        counting = {alloc.id: alloc for alloc in state.allocations}
        shown = [counting.get(alloc.id, alloc) for alloc in _allocations(found)]
        blocked = _reasons(state)
        down = [one for one in state.allocations if one.desired == "run" and one.status not in ("running", "complete")]
        facts = {**_described(found, shown, None), "status": found.spec["Status"], "not_placed": blocked}
        text = [
            _text(found, shown, cluster.names),
            *(f"  not placed: {with_names(reason, cluster.names)}" for reason in blocked),
        ]
        answer(facts, "\n".join(text), as_json=as_json)
    fail_if(bool(down or blocked))


@job.command(short_help="Show the output of a job's tasks.")
@click.argument("job_id", metavar="JOB", shell_complete=_complete)
@name_option
@namespace_option
@click.option("--task", metavar="TASK", help="Show only this task.")
@click.option("--stderr", is_flag=True, help="Show standard error instead of standard output.")
@click.option(
    "-n", "--lines", type=Whole(min=0), default=100, show_default=True, help="Number of lines to show per task."
)
@json_option
def logs(
    job_id: str, name: str | None, namespace: str | None, task: str | None, stderr: bool, lines: int, as_json: bool
) -> None:
    """Show the latest output of JOB's tasks, prefixed with the allocation's name if there are several."""
    stream = "stderr" if stderr else "stdout"
    with opened_cluster(chosen_run(name)) as cluster:
        cluster.refresh()
        found = find_job(cluster.nomad, job_id, namespace)
        tasks = {str(group["Name"]): [str(one["Name"]) for one in group["Tasks"]] for group in found.spec["TaskGroups"]}
        every = sorted({one for names in tasks.values() for one in names})
        if task is not None and task not in every:
            raise UsageError(f"{job_id} has no task {task!r}; {near_miss(task, every)}")
        written = [
            {
                "allocation": alloc.id,
                "name": alloc.name,
                "task": each,
                "lines": _last_lines(found.nomad, alloc.id, each, stream, lines) if lines else [],
            }
            for alloc in _allocations(found)
            for each in tasks.get(alloc.group, ())
            if task in (None, each)
        ]
    if as_json:
        say_json({"job": job_id, "stream": stream, "logs": written})
        return
    if not any(log["lines"] for log in written):
        say(f"{job_id} has written nothing to {stream}" + ("" if stderr else "; --stderr shows standard error"))
    for log in written:
        title = f"{log['name']} ({log['allocation'][:8]}) {log['task']}  " if len(written) > 1 else ""
        for line in log["lines"]:
            click.echo(f"{title}{line}")


def _last_lines(nomad: NomadClient, alloc_id: str, task: str, stream: str, lines: int) -> list[str]:
    """Read the end of a task's output, ever more of it until it has enough lines: a log may have gigabytes."""
    size = _LEAST_READ
    while True:
        try:
            text = nomad.logs(alloc_id, task, stream=stream, last=size)
        except AgentApiError as error:  # for example, if the task never started
            if error.status is None:
                raise
            return [f"({error.message.strip()})"]
        whole = len(text.encode()) < size
        if whole or text.count("\n") > lines:
            return redact(text).splitlines()[-lines:]
        size *= 8


def _summary(facts: Json) -> Json:
    groups = ((facts.get("JobSummary") or {}).get("Summary") or {}).values()
    counts = {key: sum(group.get(key, 0) for group in groups) for key in ("Running", "Queued", "Starting")}
    return {
        "job": facts["ID"],
        "type": facts["Type"],
        "status": facts["Status"] if not facts.get("Stop") else "stopped",
        "running": counts["Running"],
        "wanted": sum(counts.values()),
        "namespace": facts["Namespace"],
    }


def _state(run: Run, cluster: Cluster, found: Job) -> JobState:
    """Query the job's state; for one that is not placed, load the run's example to find a remedy."""
    state = explained_state(cluster, found.nomad, found)
    if why_no_place(state) and (described := run.description().get("example")):
        with suppress(UsageError):  # its folder may be gone
            return replace(
                state, remedy=remedy_for(replace(cluster, example=Example.from_description(described)), state)
            )
    return state


def _reasons(state: JobState) -> list[str]:
    """Return why allocations are not placed, and which clients a defect keeps from a system job."""
    if state.status == "dead":
        return []
    reason = why_no_place(state)
    return [reason] if reason else [str(client) for client in state.left_out if client.is_fault]


@job.command(short_help="Stop a job.")
@click.argument("job_id", metavar="JOB", shell_complete=_complete)
@name_option
@namespace_option
@click.option("--purge", is_flag=True, help="Also remove the job from Nomad's state.")
@json_option
def stop(job_id: str, name: str | None, namespace: str | None, purge: bool, as_json: bool) -> None:
    """Stop JOB and its child jobs, and wait until their allocations have stopped."""
    with opened_cluster(chosen_run(name)) as cluster:
        cluster.refresh()
        found = find_job(cluster.nomad, job_id, namespace, to_change=True)
        found.stop(purge=purge)
    facts = {"job": job_id, "namespace": found.namespace, "stopped": True, "purged": purge}
    where = "" if found.namespace == "default" else f" in the namespace {found.namespace}"
    answer(facts, f"{job_id}{where} is stopped", as_json=as_json)


def _await(submitted: Job, version: int, deadline: Deadline, run: Run, cluster: Cluster) -> None:

    goal: Goal = "complete" if submitted.spec["Type"] in _FINITE else "running"
    has_consul = cluster.has("consul")

    def probe() -> Verdict:
        state = _state(run, cluster, submitted)
        growth = cluster.growth() if lacks_room(state.decisive) else ""
        verdict = judge_state(state, goal, asked_version=version, growth=growth, has_consul=has_consul)
        if not isinstance(verdict, Ok):
            return verdict
        # Tasks that fail soon after their start run for a moment, too.
        return either(_still_deploying(state, partial(_faults, cluster, submitted)), verdict)

    def tell(seen: str) -> None:
        say(with_names(seen, cluster.names))

    wait_until(f"{submitted.id} to be {goal}", probe, deadline=deadline, interval=0.5, on_pending=tell)


def _prove(submitted: Job, deadline: Deadline, cluster: Cluster) -> None:
    """Give a deployed service the proof of the suites, without their settling time. Raises CheckFailed."""
    if submitted.spec["Type"] in _FINITE:  # it is complete, which is all that the proof asks
        return
    stored = cluster.job(submitted.id, namespace=submitted.namespace)  # with the servers' defaults and sidecars
    stored.crashes.rely()  # a system job may have had no deployment to wait for
    require_no_crash([stored.crashes])
    proof = Proof(cluster, stored, settle=0)
    prove(cluster, [proof], deadline.remaining())
    outcome = proof.conclusion()
    if outcome.state == FAILS:
        raise CheckFailed(f"{submitted.id} does not work: {redact(outcome.seen)}")
    say(with_names(f"{submitted.id}: {redact(outcome.seen)}", cluster.names))


def _faults(cluster: Cluster, submitted: Job, allocations: Sequence[ParsedAllocation]) -> dict[str, str]:
    """Describe what is wrong with the services of some allocations, by id."""
    with suppress(AgentApiError):  # they only explain a wait
        instances = instances_of(cluster, submitted, allocations)
        return {alloc.id: why_unhealthy(cluster, submitted, alloc, instances) for alloc in allocations}
    return {}


def _still_deploying(
    state: JobState, faults_of: Callable[[Sequence[ParsedAllocation]], Mapping[str, str]]
) -> Pending | None:
    """Name the allocations that a deployment waits for; None if Nomad has finished it."""
    deployment = next((one for one in state.deployments if one.version == state.version and one.goes_on), None)
    if deployment is None:
        return None
    current = [alloc for alloc in state.running if alloc.version == state.version]
    waiting = [alloc for alloc in current if not alloc.healthy]
    faults, waits = faults_of(waiting), []
    for alloc in waiting:
        why = f" ({faults[alloc.id]})" if faults.get(alloc.id) else ""
        waits.append(f"{alloc.name} on {alloc.node} to be healthy{why}")
    return Pending(f"{deployment} waits for {', '.join(waits) or 'Nomad, though all allocations are healthy'}")


def _allocations(found: Job) -> list[ParsedAllocation]:

    try:
        return [ParsedAllocation.parse(facts) for facts in found.allocations()]
    except AgentApiError:
        return []  # the rest of the answer is useful without them


def _described(found: Job, shown: Sequence[ParsedAllocation], failure: str | None) -> Json:
    return {
        "job": found.id,
        "namespace": found.namespace,
        "type": found.spec["Type"],
        "failure": failure,
        "allocations": [
            {name: getattr(one, name) or None for name in ("id", "name", "group", "node", "desired", "status", "event")}
            for one in shown
        ],
    }


def _text(found: Job, shown: Sequence[ParsedAllocation], names: Mapping[str, str]) -> str:
    text = f"{found.id} ({found.spec['Type']}): {len(shown)} allocations"
    if not shown:
        return text
    rows = [["ALLOCATION", "NAME", "NODE", "DESIRED", "STATUS", "LAST EVENT"]]
    rows += [
        [alloc.id[:8], alloc.name, names.get(alloc.node, alloc.node), alloc.desired, alloc.status, alloc.event]
        for alloc in sorted(shown, key=lambda alloc: (alloc.desired != "run", alloc.name))
    ]
    return f"{text}\n{columns(rows, indent='  ')}"


def list_jobs(nomad: NomadClient, namespace: str | None = None) -> list[dict[str, Any]]:
    """List the jobs of one namespace, or of all that the token may list."""
    return list(nomad.get("/v1/jobs", namespace=namespace or "*"))


def find_job(nomad: NomadClient, job_id: str, namespace: str | None, *, to_change: bool = False) -> Job:
    """Return the job of the given namespace, else of the connection's, else of the only one that has it.

    A job that is `to_change` on a connected cluster is never looked for elsewhere. Raises UsageError.
    """
    jobs = list_jobs(nomad)
    homes = sorted(str(job["Namespace"]) for job in jobs if job["ID"] == job_id)
    if not homes:
        hint = near_miss(job_id, {job["ID"] for job in jobs}) if jobs else "no job is registered"
        raise UsageError(f"there is no job {job_id!r}; {hint}")
    may_guess = len(homes) == 1 and not (to_change and nomad.sharing)
    chosen = namespace or (homes[0] if may_guess else nomad.namespace)
    if chosen not in homes:
        raise UsageError(
            f"there is no job {job_id!r} in the namespace {chosen}, only in {', '.join(homes)}; --namespace selects one"
        )
    if to_change and nomad.sharing:
        nomad.sharing.consent(chosen, job_id)
    return Job(nomad, nomad.in_namespace(chosen).job(job_id))


def stop_command(job_id: str, name: str | None, namespace: str | None) -> str:
    """Return the shell command that stops a job, whose id may contain any character."""
    options = [word for pair in (("--name", name), ("--namespace", namespace)) if pair[1] for word in pair]
    if job_id.startswith("-"):  # it would be read as an option
        options.append("--")
    return shlex.join(["nomad-testkit", "job", "stop", *map(str, options), job_id])


def job_to_run(nomad: NomadClient, spec: dict[str, Any], namespace: str | None, *, force: bool) -> Job:
    """Return the job to register for a file. Raises WriteRefused if it would harm the users of a connected cluster."""
    if (sharing := nomad.sharing) is None:
        return Job(nomad, spec | ({"Namespace": namespace} if namespace else {}))
    if spec.get("Multiregion") or spec.get("Region") not in (None, "", "global", sharing.region):
        found = "several" if spec.get("Multiregion") else spec["Region"]
        raise WriteRefused(f"job {spec['ID']}: expected the connection's region {sharing.region}, found {found}")
    if not namespace and (named := own_namespace(spec)) not in (None, nomad.namespace):
        raise WriteRefused(
            f"job {spec['ID']}: expected the connection's namespace {nomad.namespace}, found {named}; "
            "--namespace selects one"
        )
    meta = {**(spec.get("Meta") or {}), SUBMITTED: "job run"}
    job = Job(nomad, spec | {"Namespace": namespace or nomad.namespace, "Region": sharing.region, "Meta": meta})
    if not force and (harm := sharing.harm(job.namespace, job.spec)):
        raise WriteRefused(f"job {job.id} in the namespace {job.namespace} {harm}; --force allows it")
    sharing.consent(job.namespace, job.id)
    return job
