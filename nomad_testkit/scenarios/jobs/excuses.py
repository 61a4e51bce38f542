"""Why a job's first failure may be the test's fault, and not the job's."""

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any

from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.lookups import commanded_jobs, looked_up_services
from nomad_testkit.jobs.refusals import VAULT, Refusal
from nomad_testkit.jobs.services import services_of
from nomad_testkit.targets.embedded.vault_server import ADDRESS as DEV_VAULT
lazy from nomad_testkit.cluster.cluster import Cluster

Json = Mapping[str, Any]

_GIVEN_AT_RUN_TIME = re.compile(r"\$\{(?!attr\.|meta\.|node\.|NOMAD_(?!META_))([\w.-]+)\}")
_UNKNOWN_VARIABLE = re.compile(r'There is no variable named "(\w+)"')
_ASSIGNMENT = re.compile(r"(\w+) *=")


def starts_from_values(spec: Json) -> bool:
    """Return whether a template or a dispatch chooses what a task starts, such as its image, command or login."""
    for task in (task for group in spec["TaskGroups"] for task in group["Tasks"]):
        config = {key: value for key, value in (task.get("Config") or {}).items() if key != "args"}
        if set(_GIVEN_AT_RUN_TIME.findall(json.dumps(config))) - set(task.get("Env") or ()):
            return True
    return False


def misses_rendered_variables(spec: Json, seen: str) -> bool:
    """Return whether Nomad misses variables, all of which a template sets once it has the data for them."""
    tasks = [task for group in spec["TaskGroups"] for task in group["Tasks"]]
    texts = [
        one.get("EmbeddedTmpl") or "" for task in tasks for one in task.get("Templates") or () if one.get("Envvars")
    ]
    unknown = set(_UNKNOWN_VARIABLE.findall(seen))
    return bool(unknown) and unknown <= set(_ASSIGNMENT.findall("\n".join(texts)))


def missing_dependencies(cluster: Cluster, spec: Json, unjudged: Sequence[Json]) -> list[str]:
    """Describe what a job needs of other jobs, and does not get here. `unjudged` are those that did not come up."""
    excuses = []
    if services := _missing_services(cluster, spec, unjudged):
        excuses.append(f"without the service {', '.join(services)}, which it looks up")
    if jobs := commanded_jobs(spec, [one["ID"] for one in unjudged]):
        excuses.append(f"without the job {', '.join(jobs)}, which its commands name")
    return excuses


def missing_rights(cluster: Cluster, refusals: Sequence[Refusal], skipped_policies: Sequence[str]) -> list[str]:
    """Describe why the test has not given a job its usual rights; empty if any refusal is by the team's policies."""

    def excuse(refusal: Refusal) -> str:
        if not cluster.has("dedicated"):
            return "as a copy on a connected cluster, which gets no policy"
        if refusal.server == VAULT:
            return "with the test's Vault, which does not have your policies" if _uses_dev_vault(cluster) else ""
        if cluster.secrets and cluster.secrets.has_set_up_acls(refusal.server):
            return f"with the ACLs that the test has set up in {refusal.server.capitalize()}"
        if refusal.server == "nomad" and skipped_policies:
            return f"without the policy in {', '.join(skipped_policies)}, which was not applied"
        return ""

    excuses = list(dict.fromkeys(map(excuse, refusals)))
    return excuses if all(excuses) else []


def _uses_dev_vault(cluster: Cluster) -> bool:
    try:
        vaults = cluster.nomad.agent()["config"].get("Vaults") or ()
    except AgentApiError:  # then its failure stands
        return False
    return any(vault.get("Addr") == DEV_VAULT for vault in vaults)


def reads_computed_path(spec: Json, refusals: Sequence[Refusal]) -> bool:
    """Return whether none of the refused paths is written in the job."""
    written = json.dumps(spec)
    return not any(refusal.path in written for refusal in refusals)


def _missing_services(cluster: Cluster, spec: Json, unjudged: Sequence[Json]) -> list[str]:
    if not (wanted := looked_up_services(spec)):
        return []
    try:
        registered = cluster.nomad.services()
        if cluster.has("consul"):
            registered |= cluster.consul.services().keys()
    except AgentApiError:  # then its failure stands
        return []
    unreliable = {name for one in unjudged for name, _ in services_of(one)}
    return sorted(wanted - (registered - unreliable))
