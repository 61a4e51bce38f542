"""A canary, a template and lifecycle hooks, each tested with the job file of that name."""

import secrets

import pytest

from nomad_testkit import wait_until
from nomad_testkit.checks import BatchCompleted, DeploymentSucceeds, ServiceHealthy

pytestmark = pytest.mark.nomad_topology("colocated", "encrypted")


@pytest.fixture
def key(consul_api):
    """A Consul key that does not exist yet. Its name is random, because tests share the cluster."""
    name = f"job-tests/{secrets.token_hex(4)}"
    yield name
    consul_api.delete_key(name)


def test_canary_has_canary_tags_until_promotion(nomad_cluster, consul_api):
    with nomad_cluster.submitted("canary.nomad.hcl", release="1") as job:
        nomad_cluster.require(DeploymentSucceeds(job), ServiceHealthy(job.name, 2))
        assert consul_api.services()[job.name] == ["live"]

        job.update(release="2")
        nomad_cluster.require(ServiceHealthy(job.name, 3))
        assert sorted(consul_api.services()[job.name]) == ["live", "trial"]

        job.promote()
        nomad_cluster.require(DeploymentSucceeds(job), ServiceHealthy(job.name, 2))
        wait_until("the tag live alone", lambda: consul_api.services()[job.name] == ["live"])
        assert [allocation.run("echo $RELEASE").stdout.strip() for allocation in job.running()] == ["2", "2"]


def test_template_restarts_task_only_for_its_key(nomad_cluster, consul_api, key):
    with nomad_cluster.submitted("template.nomad.hcl", key=key) as job:
        allocations = wait_until("the allocations", job.allocations)
        [proxy] = [allocation for allocation in allocations if allocation.group == "proxy"]
        wait_until("the template to miss its key", lambda: any(key in event for event in proxy.events()))
        assert proxy.status == "pending"

        consul_api.put_key(key, "one")
        nomad_cluster.require(DeploymentSucceeds(job))
        assert proxy.read("local/setting") == "one"

        consul_api.put_key(key, "two")
        wait_until("a restart", lambda: proxy.restarts == 1)
        assert proxy.read("local/setting") == "two"

        job.scale(2, group="backend")
        wait_until("two backends in the file", lambda: len(proxy.read("local/backends").split()) == 2)
        nomad_cluster.require(DeploymentSucceeds(job))
        assert proxy.restarts == 1


def test_lifecycle_hooks_run_in_order(nomad_cluster):
    with nomad_cluster.submitted("lifecycle.nomad.hcl") as job:
        nomad_cluster.require(BatchCompleted(job))
        [allocation] = job.allocations()
        assert allocation.read("alloc/order").split() == ["prestart", "poststart", "main", "poststop"]
