"""A running cluster gets a new AMI, host by host and under traffic, and loses nothing.

    pytest --pyargs nomad_testkit.suite -m rollout --nomad-from-ami OLD --nomad-ami NEW --nomad-jobs jobs/

The test has a cluster to itself. Without --nomad-ami the new AMI is the example's, or else the target's own.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import pytest

from nomad_testkit import Cluster, Example, Settings, diff_amis, reapply
from nomad_testkit.errors import AgentApiError, TestkitError, UsageError
from nomad_testkit.operations import aged, roll
from nomad_testkit.operations.rollout.baseline import prepared_rehearsal
from nomad_testkit.operations.rollout.rolling import require_image
from nomad_testkit.suite.own_clusters import hasten_votes, need_spare_server, own_cluster
from nomad_testkit.suite.own_jobs import example_job_files, provided_jobs
from nomad_testkit.targets import Target, as_target, open_target, own_image_for

if TYPE_CHECKING:
    from nomad_testkit.audit.waivers import Waiver

log = logging.getLogger(__name__)

pytestmark = [pytest.mark.rollout, pytest.mark.xdist_group("rollout")]

CLIENTS = 2


@pytest.fixture(scope="session")
def old_ami(nomad_settings: Settings, pytestconfig: pytest.Config) -> str:
    """The AMI of --nomad-from-ami. A run that asks for the rollout alone must not pass without one."""
    if nomad_settings.from_ami is None:
        if re.fullmatch(r"\W*rollout\W*", pytestconfig.getoption("markexpr")):
            pytest.fail("-m rollout: found no AMI to start from; expected --nomad-from-ami AMI", pytrace=False)
        pytest.skip("needs an AMI to start from; see --nomad-from-ami")
    return nomad_settings.from_ami


@pytest.fixture(scope="session")
def nomad_target(nomad_settings: Settings, old_ami: str, request: Any) -> Iterator[Target]:
    """A target that deploys the old AMI.

    It has the session's scope so that `nomad_registry` may use it. Yet it ends with this module, and so do the fixtures
    that use it: later tests have another target.
    """
    request._pyfuncitem.getparent(pytest.Module).addfinalizer(lambda: request._fixturedef.finish(request))
    with open_target(replace(nomad_settings, ami=old_ami), progress=log.info) as target:
        yield target


@pytest.fixture(scope="module")
def new_ami(nomad_settings: Settings, nomad_example: Example, nomad_target: Target, old_ami: str) -> str:
    """The AMI to roll out. Both are checked before anything is deployed."""
    new = nomad_settings.ami or nomad_example.ami_id or own_image_for(nomad_target, nomad_example)
    if not new or new == old_ami:
        found = f"{new} twice" if new else "no new AMI"
        pytest.fail(f"expected another AMI in --nomad-ami than in --nomad-from-ami, found {found}", pytrace=False)
    for option, ami in (("--nomad-from-ami", old_ami), ("--nomad-ami", new)):
        try:
            require_image(nomad_target, ami)
        except UsageError as error:
            raise pytest.fail.Exception(f"{option}: {error}", pytrace=False) from None
    return new


@pytest.fixture(scope="module")
def nomad_cluster(
    nomad_settings: Settings, nomad_example: Example, nomad_target: Target, old_ami: str, new_ami: str
) -> Iterator[Cluster]:
    """A cluster of the old AMI."""
    with own_cluster(replace(nomad_settings, ami=old_ami), nomad_example, nomad_target, clients=CLIENTS) as cluster:
        yield cluster


@pytest.fixture
def _images_and_vault(request: pytest.FixtureRequest, nomad_cluster: Cluster, nomad_settings: Settings) -> None:
    """What the project provides for its jobs."""
    provided_jobs(request, nomad_cluster, nomad_settings)


@pytest.mark.usefixtures("_images_and_vault")
def test_the_new_ami_replaces_the_old_one_and_nothing_is_lost(
    nomad_cluster: Cluster,
    nomad_settings: Settings,
    old_ami: str,
    new_ami: str,
    _nomad_waivers: tuple[Waiver, ...],  # noqa: PT019
) -> None:
    need_spare_server(nomad_cluster)
    # An example may give a group an AMI of its own, such as one for GPUs.
    groups = sorted({host.instance.group for host in nomad_cluster.hosts if host.instance.image_id == old_ami})
    assert groups, f"no host runs {old_ami}; expected an example that takes its AMI from a variable"
    try:
        with (
            aged(nomad_cluster) as used,
            prepared_rehearsal(
                nomad_cluster,
                ami=new_ami,
                groups=groups,
                waivers=_nomad_waivers,
                jobs=nomad_settings.jobs or example_job_files(nomad_cluster),
                job_var_files=nomad_settings.job_var_file,
                settle=nomad_settings.job_settle_time,
            ) as begin_rehearsal,
        ):

            def begin() -> None:
                begin_rehearsal()
                used.take_snapshots()  # now with the jobs

            if nomad_cluster.has("reapply"):  # its own way first; `roll` replaces the hosts that this leaves
                reapply(nomad_cluster, ami=new_ami, before_apply=begin)  # it plans while the jobs settle
            else:
                begin()
            # Nomad's snapshots lack this setting, so `aged` has undone it. Not earlier: unlike `roll`, an instance
            # refresh does not wait for votes, and has to work with the cluster's own time.
            if not nomad_settings.attach:
                with suppress(AgentApiError):  # it only saves time; `roll` reports unhealthy servers
                    hasten_votes(nomad_cluster)
            roll(nomad_cluster, ami=new_ami, groups=groups)
    except TestkitError as error:
        if not isinstance(error, UsageError):
            error.add_note(_difference(nomad_cluster, nomad_settings, old_ami, new_ami))
        raise


def _difference(cluster: Cluster, settings: Settings, old: str, new: str) -> str:
    """Return what `nomad-testkit ami diff` prints, or why it cannot."""
    try:
        found = diff_amis(
            settings, old, new, target=as_target(cluster.target), progress=log.info, ssh_user=cluster.ssh_user
        )
    except TestkitError as error:
        return f"\n`nomad-testkit ami diff {old} {new}` failed: {error}"
    return f"\n$ nomad-testkit ami diff {old} {new}\n{found}"
