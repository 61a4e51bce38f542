"""A job that works still answers and has its data, and gets what it needs from the files that lie beside it."""

import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.cases.team_jobs import (
    BATCH,
    IDLE,
    NO_RETRY,
    app,
    hook,
    job,
    service,
    states,
    template,
    touch,
    unexplained,
    written,
)
from support.eventually import SECONDS, eventually

from nomad_testkit import Cluster, substitutions
from nomad_testkit.errors import CheckFailed
from nomad_testkit.events import JobEvent
from nomad_testkit.operations import drained, node_id
from nomad_testkit.scenarios.jobs import proof
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.jobs.sources import read_jobs
from nomad_testkit.scenarios.jobs.verdicts import ROLLOUT, require_working, surviving

Rows = dict[str, JobEvent]
RECYCLES = 'restart {\n attempts = 100\n delay = "1s"\n mode = "delay"\n}\n'
GIVES_UP = 'restart {\n attempts = 2\n delay = "1s"\n}\nreschedule {\n attempts = 0\n unlimited = false\n}\n'


@pytest.fixture
def meta_key(nomad_cluster: Cluster, flag: str) -> Iterator[str]:
    """A meta key that all clients have."""
    key = flag.rpartition("-")[2]
    set_meta(nomad_cluster, f"k{key}", "edge")
    yield f"k{key}"
    set_meta(nomad_cluster, f"k{key}", None)


def set_meta(cluster: Cluster, key: str, value: str | None) -> None:
    for host in cluster.nomad_clients:
        host.nomad.send("POST", "/v1/client/metadata", {"Meta": {key: value}})
    nodes = [node_id(host) for host in cluster.nomad_clients]
    eventually("the meta key", lambda: all(cluster.nomad.node(node)["Meta"].get(key) == value for node in nodes))


def test_a_job_fails_if_its_answers_are_worse_than_before(
    nomad_cluster: Cluster, tmp_path: Path, rows: Rows, flag: str, meta_key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(proof, "GRACE", 5.0)
    broken = f"os.path.exists('{flag}')"
    jobs = {
        "erring": app("erring", f"(500 if {broken} else 302), ''"),
        "rootless": app("rootless", f"(404 if {broken} and self.path == '/' else 200), ''", group=service(path="/ok")),
        "guarded": app("guarded", f"(403 if {broken} else 401), ''"),
        "reworded": app("reworded", f"200, 'password=hunter22' if {broken} else 'old'"),
        "clock": app("clock", "200, time.time()"),
        "literal": job("literal", more=f'env {{\n ROLE = "${{meta.{meta_key}}}"\n}}'),
        "recycler": job("recycler", "sleep 2", group=RECYCLES),
        "backup": job("backup", f"[ -e {flag} ] || echo 9 rows", top=BATCH),
        "schema": job("schema", f"! [ -e {flag} ]", top=BATCH, group=NO_RETRY),
    }
    check = tmp_path / "backup.sh"
    check.write_text('set -e; nomad alloc logs -stdout "$NOMAD_ALLOC_ID" t > "$2/$1"; diff "$2/before" "$2/$1"')
    files = read_jobs(nomad_cluster, [written(tmp_path, jobs)])
    options = JobOptions(checks={"backup": check}, once=["schema"])
    with surviving(nomad_cluster, "change", files, settle=4, within=SECONDS, options=options) as proved:
        touch(nomad_cluster, flag)
        set_meta(nomad_cluster, meta_key, None)
        with pytest.raises(CheckFailed, match=r"^4 jobs fail after the change: erring, literal, rootless, backup"):
            proved.verify()
    assert {name for name, state in states(rows).items() if state == ("works", "works")} == {
        *("guarded", "reworded", "clock", "recycler")
    }
    assert not unexplained(
        rows,
        {
            "erring": "GET / at the port http of g answered 302 before, and now gets HTTP 500",
            "rootless": "now gets HTTP 404",
            "reworded": "has another body: 3 bytes before, 17 now",
            "literal": f"${{meta.{meta_key}}} had a value",
            "recycler": "as its restart block intends",
            "backup": "its check backup.sh exited with 1: 1d0 < 9 rows",
            "schema": "it runs only once",
        },
    )
    assert "another body" not in rows["clock"].cause
    assert all(row.is_judged for row in rows.values())
    # Its run would fail now, and the next suite on this cluster leaves it out.
    schema = [file for file in files if file.written_id() == "schema"]
    require_working(nomad_cluster, schema, options=JobOptions(once=["schema"]))


def test_a_drain_shows_which_jobs_lose_data_or_requests(nomad_cluster: Cluster, tmp_path: Path, rows: Rows) -> None:
    old, new = nomad_cluster.nomad_clients[:2]
    both = (
        f'attribute = "${{node.unique.id}}"\n operator = "set_contains_any"\n value = "{node_id(old)},{node_id(new)}"'
    )
    quick = 'min_healthy_time = "1s"'
    top = f"constraint {{\n {both}\n}}\nupdate {{\n {quick}\n}}\nmigrate {{\n {quick}\n}}\n"
    migrates = "ephemeral_disk {\n migrate = true\n}\n"
    survives = f'count = 2\nshutdown_delay = "4s"\n{service(path="/ok")}'
    # Consul's checks pass, but the first requests of the traffic fail on the new host.
    stumbles = f"os.uname().nodename == '{new.run('hostname').stdout.strip()}' and next(calls) < 2"
    jobs = {
        "keeps": job("keeps", top=top, group=migrates),
        # Nomad refuses to move a disk with a link to the outside, as a virtual environment has.
        "venv": job("venv", f"ln -sf /bin/sh local/python; {IDLE}", top=top, group=migrates),
        "sticky": job("sticky", top=top, group="ephemeral_disk {\n sticky = true\n}\n"),
        "single": app("single", "200, ''", top=top, group=service("nomad")),
        "pair": app("pair", "200, ''", top=top, group=survives),
        "stumbling": app(
            "stumbling",
            f"(503 if 'testkit' in self.headers['User-Agent'] and {stumbles} else 200), ''",
            top=top,
            group=survives,
        ),
    }
    files = read_jobs(nomad_cluster, [written(tmp_path, jobs)])
    with ExitStack() as stack:
        with drained(nomad_cluster, new):
            proved = stack.enter_context(surviving(nomad_cluster, ROLLOUT, files, settle=2, within=SECONDS))
        proved.send_traffic()
        with drained(nomad_cluster, old, deadline=SECONDS):
            eventually("two lost requests", lambda: proved._services["stumbling"].losses >= 2)
            with pytest.raises(CheckFailed, match=r"^2 jobs fail after the rollout: stumbling, venv"):
                proved.verify()
    assert not unexplained(
        rows,
        {
            "keeps": "it kept the data in its ephemeral disk",
            "venv": "has lost the data in its ephemeral disk, although it asks for migrate",
            "sticky": "only a service with migrate = true takes it to another host",
            "single": "to survive a drain it needs a count above 1, a shutdown_delay of 3s or more in g",
            "pair": "pair had no outage",
            "stumbling": "although it is built to survive a drain",
        },
    )
    assert re.search(r"longest outage of \d+\.\d s", rows["single"].cause)


SPECIFICATIONS = {
    "shop.hcl": 'name = "shop"\ndescription = "from its file"',
    "login.nv.hcl": 'path = "nomad/jobs/login"\nnamespace = "shop"\nitems {\n user = "ada"\n}',
    "gpu.hcl": 'node_pool "gpu" {\n description = "no client is in it"\n}',
    "scratch.hcl": 'type = "host"\nname = "scratch"\nplugin_id = "mkdir"\n'
    'capability {\n access_mode = "single-node-writer"\n attachment_mode = "file-system"\n}',
    "ebs.hcl": 'type = "csi"\nid = "ebs"\nplugin_id = "aws-ebs"',
}


def reading(name: str, text: str, expected: str, top: str = "") -> str:
    """Return a batch job that fails unless its template is rendered as expected."""
    return job(name, f"grep -qx {expected} local/rendered", top=BATCH + top, group=NO_RETRY, more=template(text))


def test_jobs_get_what_their_specifications_and_the_pre_script_provide(
    nomad_cluster: Cluster, tmp_path: Path, rows: Rows, flag: str
) -> None:
    stops = "/opt/nomad/bin/nomad job stop -detach %s; exit 1"
    jobs = {
        "login": reading(
            "login", '{{ with nomadVar "nomad/jobs/login" }}{{ .user }}{{ end }}', "ada", 'namespace = "shop"'
        ),
        "seeded": reading("seeded", f'{{{{ key "{flag[1:]}" }}}}', "seed"),
        "stores": job("stores", "true", top=BATCH, group='volume "v" {\n type = "host"\n source = "scratch"\n}'),
        "trains": job("trains", top='node_pool = "gpu"'),
        "keyless": reading("keyless", '{{ key "shop/a b" }}{{ with nomadVar "nomad/jobs" }}{{ .dsn }}{{ end }}', "x"),
        "front": job("front", "exit 1", group=NO_RETRY, more=template('{{ range service "absent" }}{{ end }}')),
        "slow": app("slow", "200, ''", group=service("nomad") + hook("prestart").replace("true", "sleep 3")),
        "caller": reading("caller", '{{ range nomadService "slow" }}up{{ end }}', "up"),
        "site": job("site"),
        "update": job("update", stops % "site", top=BATCH, group=NO_RETRY),
        # Its lookup lets it start only after that job's proof.
        "blog": job("blog"),
        "later": job("later", stops % "blog", top=BATCH, group=NO_RETRY, more=template('{{ nomadService "slow" }}')),
        "daemon": job("daemon", "true", group=GIVES_UP),
    }
    folder = written(tmp_path / "jobs", jobs)
    for name, text in SPECIFICATIONS.items():
        (folder / name).write_text(text)
    # It would fail a second time.
    (script := tmp_path / "seed.sh").write_text(f"consul kv put -cas -modify-index=0 {flag[1:]} seed")
    files, options = read_jobs(nomad_cluster, [folder]), JobOptions([folder], script)
    with substitutions.collected() as stated, pytest.raises(CheckFailed, match=r"^the job daemon fails"):
        require_working(nomad_cluster, files, settle=10, options=options)
    assert {name for name, row in rows.items() if row.after == "works"} == {
        "login",
        "seeded",
        "stores",
        "slow",
        "caller",
    }
    assert not unexplained(
        rows,
        {
            "trains": "node pool 'gpu'",
            "keyless": "`consul kv put 'shop/a b' VALUE` and `nomad var put -namespace=default nomad/jobs dsn=VALUE`",
            "site": "something other than the test has stopped it",
            "update": "without the job site, which its commands name",
            "blog": "something other than the test has stopped it",
            "later": "without the job blog",
            "front": "without the service absent, which it looks up",
        },
    )
    assert [line.partition(":")[0] for line in stated] == ["the CSI volume in ebs.hcl is not applied"]
    nomad = nomad_cluster.nomad
    left = [*nomad.get("/v1/namespaces"), *nomad.get("/v1/node/pools"), *(nomad.get("/v1/volumes", type="host") or ())]
    assert {one["Name"] for one in left} <= {"default", "all"}

    again = [file for file in files if file.written_id() in ("seeded", "keyless")]
    with pytest.raises(CheckFailed, match=r"^1 of 2 jobs judged, expected 60% or more.*\n- keyless: "):
        require_working(nomad_cluster, again, options=JobOptions(pre_script=script, min_judged=60))
    nomad_cluster.consul.delete_key(flag[1:])


def test_placeholders_are_stated_and_fail_no_job(nomad_cluster: Cluster, tmp_path: Path, rows: Rows) -> None:
    nomad_cluster.consul.put_key("filled/own", "7")
    computed = '{{ key (printf "filled/%s" (env "NOMAD_JOB_NAME")) }}'
    jobs = {
        "easy": reading("easy", computed + '{{ with nomadVar "nomad/jobs/easy" }}{{ .pin }}{{ end }}', "11"),
        "picky": reading("picky", '{{ key "filled/url" }}{{ key "filled/own" }}', "https"),
    }
    files = read_jobs(nomad_cluster, [written(tmp_path, jobs)])
    with substitutions.collected() as stated:
        require_working(nomad_cluster, files, options=JobOptions(placeholders=True))
    assert (rows["easy"].after, rows["picky"].after) == ("works", "not judged")
    assert rows["picky"].cause.startswith("with a placeholder for the key filled/url, ")
    assert sorted(line.partition(" for the ")[2] for line in stated) == [
        *("key filled/easy", "key filled/url", "variable nomad/jobs/easy")
    ]
    assert nomad_cluster.consul.get("/v1/kv/filled/", keys="true") == ["filled/own"]
    nomad_cluster.consul.delete_key("filled/own")
