"""What fails a job, or a run of jobs, only on a declared cluster."""

from dataclasses import replace
from datetime import date
from unittest.mock import patch

from nomad_testkit import Example
from nomad_testkit.ec2.registry.problems import Problem, ProblemKind
from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.errors import CheckFailed
from nomad_testkit.events import JobEvent
from nomad_testkit.examples.declared import DeclaredClient, DeclaredCluster
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.verdict import judge
from nomad_testkit.scenarios.jobs import images, misfits, rounds
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, Outcome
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

    missing = Problem(Reference.parse("quay.io/team/web:l"), ProblemKind.MISSING, "manifest unknown")
    cluster.nomad_clients = []
    with patch.object(images, "image_problems", return_value=[missing]):
        unknown = images.judge_images(cluster, JOB)
    assert unknown is not None
    yield concluded("its registry does not have its tag", unknown, FAILS, "does not have the image")


def undeclared_permissions() -> Cases:
    def judged(*capabilities: str) -> Outcome | None:
        declared = DeclaredCluster({"home": DeclaredClient(drivers=("docker",), docker_caps=capabilities)}, docker=True)
        cluster = stub(example=replace(Example.load("nomad-consul-colocated-cluster"), declared=declared))
        cluster.nomad.get.return_value = {"SchedulerConfig": {"MemoryOversubscriptionEnabled": False}}
        task = TASK | {"Config": {"cap_add": ["net_admin"]}}
        return misfits.judge_fit(cluster, JOB | {"TaskGroups": [{"Name": "web", "Count": 1, "Tasks": [task]}]})

    assert judged("net_admin") is None
    refused = judged()
    assert refused is not None
    yield concluded("no client allows its capability", refused, FAILS, "it needs what is not declared")


def unknown_drivers() -> Cases:
    cluster = stub(**{"nomad.nodes.return_value": [{"Drivers": {"exec": {}, "own-plugin": {}}}]})

    def judged(driver: str) -> Outcome | None:
        return misfits.judge_drivers(cluster, {"TaskGroups": [{"Tasks": [TASK | {"Driver": driver}]}]})

    assert [judged(driver) for driver in ("docker", "podman", "own-plugin")] == [None] * 3
    mistyped = judged("exce")
    assert mistyped is not None
    yield concluded("it is mistyped", mistyped, FAILS, "its driver exce is unknown; did you mean exec?")


def unjudged_jobs() -> Cases:
    skipped = JobEvent("", "store", "store.nomad.hcl", "", "", NOT_JUDGED, "it needs CSI")
    yield raises("none is judged", CheckFailed, rounds.require_judged, [skipped], 0.0)
    yield "an edited one is skipped", list(judge((), of_job(skipped), (), (), date.min, ["store"]).failures)
