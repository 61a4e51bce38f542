"""Prove that this machine can run the main job, which no list of packages can: deploy two hosts, and run a job."""

import logging
import time
from functools import partial

from nomad_testkit.checks import BatchCompleted
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.downloads import prepare
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import LATER, Ec2Error, Requirement
from nomad_testkit.events import Progress
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.jobs.probes import MESSAGE, probe_job
from nomad_testkit.settings import AGENTS, Settings
from nomad_testkit.targets.embedded.target import EmbeddedTarget

log = logging.getLogger(__name__)

_WHAT = "hosts that boot and run tasks"
_EXAMPLE = "nomad-consul-colocated-cluster"
_OF_THE_MACHINE = ("region", "egress", "provisioning_egress", "unlimited", *AGENTS)
"""The user's settings that apply. The others describe their own cluster, whose faults are not this machine's."""


def requirement(settings: Settings, progress: Progress) -> Requirement:
    """Offer to run the cluster; the proof raises any error of the deployment or the job."""
    return Requirement(_WHAT, "tried once nothing else is missing", LATER, prove=partial(_prove, settings, progress))


def _prove(given: Settings, progress: Progress) -> Requirement:
    cache = Cache()
    if prepare.work_left(given, cache=cache):  # only --fix downloads
        return Requirement(_WHAT, "tried at first use, or by --fix", LATER)
    settings = Settings(
        servers=1,
        clients=1,
        timeout=max(given.timeout, Settings().timeout),
        artifacts=cache.root / "doctor",
        **{name: getattr(given, name) for name in _OF_THE_MACHINE},
    )
    progress("trying out this machine with one server, one client and one job")
    started = time.monotonic()
    with (
        EmbeddedTarget.open(settings, progress=log.info) as target,
        deployed(settings, chosen_example(settings, _EXAMPLE), target=target, progress=log.info) as cluster,
        probe_job(cluster, "batch", driver="exec") as job,  # the driver that needs most of the kernel
    ):
        cluster.require(BatchCompleted(job, output=MESSAGE), within=settings.timeout)
        if target.ec2.crashes():
            raise Ec2Error("the job ran, but a part of the embedded EC2 failed")
    return Requirement.met(_WHAT, f"a cluster ran a job, in {time.monotonic() - started:.0f} s")
