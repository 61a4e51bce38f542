"""What only an update shows: the base's versions of some jobs run, and the branch's are submitted over them."""

from functools import partial
from pathlib import Path

import pytest
from support.cases.team_jobs import (
    BATCH,
    IDLE,
    NO_RETRY,
    ONCE,
    YEARLY,
    app,
    job,
    service,
    task,
    template,
    unexplained,
    written,
)

from nomad_testkit import Cluster
from nomad_testkit.errors import CheckFailed
from nomad_testkit.events import JobEvent
from nomad_testkit.operations import node_id
from nomad_testkit.scenarios.jobs import proof
from nomad_testkit.scenarios.jobs.base_versions import BaseJobs, with_base_versions
from nomad_testkit.scenarios.jobs.sources import read_jobs, with_spec
from nomad_testkit.scenarios.jobs.updates import UpdatedJobs
from nomad_testkit.scenarios.jobs.verdicts import require_working

NEW = f"{IDLE}9"


def update(more: str = "") -> str:
    return f'update {{\n min_healthy_time = "1s"\n{more}\n}}\n'


def reviewed(cluster: Cluster, tmp_path: Path, versions: dict[str, tuple[str, str]]) -> None:
    base, branch = (
        written(tmp_path / side, {name: texts[index] for name, texts in versions.items() if texts[index]})
        for index, side in enumerate(("base", "branch"))
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(branch)
        files = with_base_versions(read_jobs(cluster, ["."]), BaseJobs(base, [base], []), partial(with_spec, cluster))
        require_working(cluster, files, settle=2, kind=UpdatedJobs)


def test_an_update_fails_where_a_fresh_start_works(
    nomad_cluster: Cluster, tmp_path: Path, rows: dict[str, JobEvent], flag: str
) -> None:
    node = node_id(nomad_cluster.nomad_clients[0])
    one = f'constraint {{\n attribute = "${{node.unique.id}}"\n value = "{node}"\n}}\n'
    static = 'network {\n port "http" {\n static = 18080\n}\n}\n'

    def migrating(script: str) -> str:
        hook = task(script, "migrate", 'lifecycle {\n hook = "prestart"\n}')
        return job("data", top=one + update('auto_revert = true\n progress_deadline = "0s"'), group=ONCE + hook)

    versions = {
        "kind": (job("kind", top=update()), job("kind", top='type = "system"')),
        "clock": (job("clock", "true", top=BATCH), job("clock", "true", top=BATCH + YEARLY)),
        "port": tuple(
            job("port", script, top=one + update(more), group=static)
            for script, more in ((IDLE, ""), (NEW, "canary = 1"))
        ),
        "cramped": tuple(
            job("cramped", script, top=one + update("canary = 1"), group=static.replace("18080", "18081"))
            for script in (IDLE, NEW)
        ),
        "data": (migrating(f"touch {flag}"), migrating(f"[ ! -e {flag} ] || ! echo the table exists >&2")),
        "canary": tuple(job("canary", script, top=update("canary = 1"), group="count = 2") for script in (IDLE, NEW)),
        "patient": tuple(job("patient", script, top='update {\n min_healthy_time = "4m"\n}') for script in (IDLE, NEW)),
        "agent": tuple(job("agent", script, top='type = "system"') for script in (IDLE, NEW)),
        "report": tuple(job("report", script, top=BATCH, group=NO_RETRY) for script in ("true", "exit 3")),
        "mended": (job("mended", "exit 1", top=BATCH, group=NO_RETRY), job("mended", "true", top=BATCH)),
        "added": ("", job("added", top=update())),
    }
    with pytest.raises(CheckFailed, match=r"^5 jobs fail on this cluster: clock, data, kind, port, report"):
        reviewed(nomad_cluster, tmp_path, versions)
    causes = {
        "kind": 'cannot update job from type "service" to "system"; it works if it is stopped first',
        "clock": "cannot update non-periodic job to being periodic",
        "port": "reserved port collision http=18080",
        "data": "the table exists",
        "report": "Exit Code: 3",
        **dict.fromkeys(("canary", "patient", "agent"), "as an update of the base's version"),
    }
    assert not unexplained(rows, causes)
    assert "stop the job before" in rows["kind"].remedy
    assert [name for name, row in rows.items() if row.why_fresh] == ["cramped", "mended"]
    assert not {*versions} & {one["ID"] for one in nomad_cluster.nomad.get("/v1/jobs")}


def test_an_update_has_to_keep_its_callers_served(
    nomad_cluster: Cluster, tmp_path: Path, rows: dict[str, JobEvent], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(proof, "GRACE", 5.0)

    def server(name: str, body: str, more: str = "") -> str:
        group = f'count = 2\nshutdown_delay = "4s"\n{service("nomad" if name == "api" else "consul", path="/ok")}'
        return app(name, f"200, '{body}'", top=update(more), group=group)

    address = template('{{ range nomadService "api" }}{{ .Address }}:{{ .Port }}\n{{ end }}', "local/api")
    address = address.replace("template {", 'template {\n change_mode = "noop"')
    asks = "__import__('urllib.request').request.urlopen('http://' + open('local/api').read().split()[0]).read()"
    caller = app("caller", f"(200 if {asks} == b'old' else 502), ''", top=update(), more=address)
    versions = {
        "smooth": (server("smooth", "old"), server("smooth", "new")),
        "abrupt": (server("abrupt", "old"), server("abrupt", "new", "max_parallel = 2")),
        "api": (server("api", "old"), server("api", "new")),
        "caller": (caller, caller),
    }
    with pytest.raises(CheckFailed, match=r"^2 jobs fail on this cluster: abrupt, caller"):
        reviewed(nomad_cluster, tmp_path, versions)
    causes = {
        "abrupt": "although it is built to survive an update",
        "caller": "answered 200 before, and now gets HTTP 502",
    }
    assert not unexplained(rows, causes)
