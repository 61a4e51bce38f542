"""Judge jobs whose images cannot be pulled."""

import shlex
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from nomad_testkit.ec2.registry.problems import ProblemKind
from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.errors import HostError
from nomad_testkit.results.values import value_of
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, Outcome
from nomad_testkit.scenarios.jobs.shortfalls import NO_IMAGE
from nomad_testkit.targets.embedded.job_images import named_images
from nomad_testkit.targets.embedded.registry import image_problems
lazy from nomad_testkit.cluster.cluster import Cluster

Json = Mapping[str, Any]


def judge_images(cluster: Cluster, job: Json) -> Outcome | None:
    """Return the failure of a job whose image does not exist, or why a registry keeps it from being judged."""
    if not cluster.has("embedded"):  # elsewhere each failed pull is a failure
        return None
    problems = image_problems(cluster.target)
    found = [(named, problem) for named in named_images(job) for problem in problems if named.matches(problem.image)]
    found = [(named, problem) for named, problem in found if not _is_on_a_client(cluster, problem.image)]
    for named, problem in found:
        # Otherwise a value that the test has made up may be in the name.
        if problem.kind is ProblemKind.MISSING and named.image:
            failure = value_of(problem.summary, with_numbers=True)
            return Outcome(FAILS, str(problem), failures=(failure,), remedy=problem.remedy)
    if not found:
        return None
    _, problem = found[0]
    return Outcome(NOT_JUDGED, str(problem), failures=(NO_IMAGE,), remedy=problem.remedy, is_of_registry=True)


def _is_on_a_client(cluster: Cluster, image: Reference) -> bool:
    """Return whether a task needs no registry, since its image is in the AMI or was built by user data."""
    command = f"docker image inspect {shlex.quote(str(image))} > /dev/null"
    with suppress(HostError):
        return any(host.run(command, sudo=True, check=False).status == 0 for host in cluster.nomad_clients)
    return False
