"""What fails a job, or a run of jobs, only on a declared cluster."""

from dataclasses import replace
from unittest.mock import patch

from nomad_testkit import Example
from nomad_testkit.errors import CheckFailed
from nomad_testkit.events import JobEvent
from nomad_testkit.examples.declared import DeclaredClient, DeclaredCluster
from nomad_testkit.scenarios.jobs import misfits, rounds
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, WORKS
from support.detectors.case import Cases, raises, stub
from support.detectors.jobs import concluded

TASK = {"Name": "web", "Driver": "docker", "Config": {"image": "quay.io/team/web:l"}}
JOB = {"ID": "web", "Type": "service", "TaskGroups": [{"Name": "web", "Count": 1, "Tasks": [TASK]}]}


def misfitting_jobs() -> Cases:
    declared = DeclaredCluster({"home": DeclaredClient(drivers=("exec",))})
    example = replace(Example.load("nomad-consul-colocated-cluster"), declared=declared)
    cluster = stub(example=example)
    cluster.nomad.in_namespace().plan.return_value = {"FailedTGAllocs": {"web": {"NodesFiltered": 1}}}
    misfit = misfits.judge_fit(cluster, JOB)
    assert misfit is not None
    yield concluded("no client has its driver", misfit, FAILS, "it fits no declared client")

    with patch.object(misfits, "Registry", stub(**{"return_value.is_unknown.return_value": True})):
        unknown = misfits.judge_images(cluster, JOB)
    assert unknown is not None
    yield concluded("its registry does not have its tag", unknown, FAILS, "does not have the image")


def unjudged_jobs() -> Cases:
    working, skipped = (
        JobEvent("", name, f"{name}.nomad.hcl", "", "", state, "it needs CSI")
        for name, state in (("web", WORKS), ("store", NOT_JUDGED))
    )
    yield raises("none is judged", CheckFailed, rounds.require_judged, [skipped], [], 0.0)
    yield raises(
        "a changed one is skipped", CheckFailed, rounds.require_judged, [working, skipped], [skipped.file], 0.0
    )
