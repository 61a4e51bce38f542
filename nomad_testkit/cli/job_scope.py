"""Which job a command means: a job is its region, its namespace and its id."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any

import click

from nomad_testkit.errors import UsageError, WriteRefused, near_miss
from nomad_testkit.jobs.copies import own_namespace
from nomad_testkit.jobs.job import Job

if TYPE_CHECKING:
    from nomad_testkit.agents.clients.nomad import NomadClient

namespace_option = click.option(
    "--namespace", metavar="NAMESPACE", help="The job's namespace; a connected cluster defaults to the connection's."
)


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
    return shlex.join(["nomad-testkit", "job", "stop", *map(str, options), *["--"] * job_id.startswith("-"), job_id])


def job_to_run(nomad: NomadClient, spec: dict[str, Any], namespace: str | None, *, force: bool) -> Job:
    """Return the job to register for a file. Raises WriteRefused if it would harm the users of a connected cluster."""
    from nomad_testkit.agents.clients.nomad import SUBMITTED  # slow, and every command loads this module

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
