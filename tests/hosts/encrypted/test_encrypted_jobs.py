"""With ACLs and TLS, a job gets its policy and its variables, and a script gets the cluster's credentials."""

from pathlib import Path

import pytest
from support.cases.team_jobs import BATCH, NO_RETRY, job, template, written

from nomad_testkit import Cluster
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.jobs.sources import read_jobs
from nomad_testkit.scenarios.jobs.verdicts import require_working

pytestmark = pytest.mark.encrypted

POLICY = 'namespace "default" {\n variables {\n path "shared/*" {\n capabilities = ["read"]\n}\n}\n}'


def test_a_policy_is_attached_to_the_job_that_it_is_named_after(nomad_cluster: Cluster, tmp_path: Path) -> None:
    reads = template('{{ with nomadVar "shared/db" }}{{ .user }}{{ end }}')
    folder = written(
        tmp_path, {"app": job("app", "grep -qx ada local/rendered", top=BATCH, group=NO_RETRY, more=reads)}
    )
    (folder / "app.policy.hcl").write_text(POLICY)
    (folder / "anonymous.policy.hcl").write_text(POLICY)
    script = tmp_path / "seed.sh"
    script.write_text("set -e; consul members; nomad var put shared/db user=ada; ! nomad acl policy info anonymous")
    before = nomad_cluster.nomad.get("/v1/acl/policies")
    options = JobOptions([folder], script, min_judged=100)
    require_working(nomad_cluster, read_jobs(nomad_cluster, [folder]), options=options)
    assert nomad_cluster.nomad.get("/v1/acl/policies") == before
    nomad_cluster.nomad.delete_variable("shared/db")
