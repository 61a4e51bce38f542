"""A configuration of Terraform or OpenTofu is idempotent."""

import pytest

from nomad_testkit import Cluster
from nomad_testkit.errors import Lacking
from nomad_testkit.results.of_errors import with_results

pytestmark = [pytest.mark.nomad_topology("colocated", "separate"), pytest.mark.nomad_needs("reapply")]


def test_a_second_plan_is_empty(nomad_cluster: Cluster) -> None:
    from nomad_testkit import pending_changes  # suites without Terraform collect this module too
    from nomad_testkit.provision.terraform.changes.second_plan import as_failure

    try:
        changes = pending_changes(nomad_cluster)
    except Lacking as why:
        pytest.skip(str(why))
    if changes:
        listed = "".join(f"\n  - {change}" for change in changes)
        error = pytest.fail.Exception(f"expected an empty plan; another apply would:{listed}", pytrace=False)
        raise with_results(error, map(as_failure, changes))
