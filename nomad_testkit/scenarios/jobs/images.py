"""Judge jobs whose images cannot be pulled."""

from collections.abc import Mapping
from typing import Any

from nomad_testkit.results.values import value_of
from nomad_testkit.scenarios.jobs.outcome import FAILS, Outcome
from nomad_testkit.targets.embedded.registry import Registry, job_images
lazy from nomad_testkit.cluster.cluster import Cluster

Json = Mapping[str, Any]


def judge_images(cluster: Cluster, job: Json) -> Outcome | None:
    """Return the failure of a job whose image neither this machine nor its reachable registry has."""
    if not cluster.has("embedded"):  # elsewhere each failed pull is a failure
        return None
    for image in job_images(job):
        if Registry(cluster.target).is_unknown(image):
            seen = f"the registry {image.registry} does not have the image {image}"
            remedy = "Correct the tag, or push the image before the job uses it."
            return Outcome(FAILS, seen, failures=(value_of(seen, with_numbers=True),), remedy=remedy)
    return None
