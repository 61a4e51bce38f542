"""What a test writes into a cluster for a project's jobs, and removes again."""

from contextlib import ExitStack, nullcontext
from pathlib import Path
from typing import Any

import pytest
from support.detectors.case import cluster_of, host, refusal, stub

from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.lookups import Datum
from nomad_testkit.jobs.specifications import Specification
from nomad_testkit.scenarios.jobs import placeholders, prerequisites
from nomad_testkit.scenarios.jobs.placeholders import JobData
from nomad_testkit.scenarios.jobs.sources import JobFile

KEY, VARIABLE, SECRET = Datum("key", "db"), Datum("variable", "app", "shop", ("user",)), Datum("secret", "kv/data/a")


def empty() -> tuple[Any, Any]:
    """Return a cluster and a Vault without any data."""
    cluster = cluster_of([], [], **{"consul.get_key.return_value": None})
    cluster.nomad.in_namespace.return_value.variable.return_value = None
    return cluster, stub(**{"request.side_effect": [refusal(404), None]})


def test_placeholders_are_written_once_and_removed() -> None:
    cluster, vault = empty()
    shop = cluster.nomad.in_namespace("shop")
    with ExitStack() as stack:
        data = JobData(cluster, vault, stack)
        assert data.fill("web", [KEY, VARIABLE, SECRET])
        assert not data.fill("api", [KEY])
        assert data.fill("api", [Datum("variable", "app", "shop", ("host",))])
    assert list(map(str, data.placeholders_of("api"))) == ["the key db", "the variable app"]
    cluster.consul.put_key.assert_called_once_with("db", "1", cas=0)
    shop.put_variable.assert_called_with("app", {"host": "1", "user": "1"})
    vault.write.assert_called_once_with("kv/data/a", placeholder="1")
    cluster.consul.delete_key.assert_called_once_with("db")
    shop.delete_variable.assert_called_once_with("app")
    vault.request.assert_called_with("DELETE", "kv/metadata/a")


def test_no_placeholder_replaces_what_exists() -> None:
    cluster, vault = cluster_of([], []), stub()
    assert not JobData(cluster, vault, ExitStack()).fill("web", [KEY, VARIABLE, SECRET])
    assert not any("put" in call[0] or "write" in call[0] for call in (*cluster.mock_calls, *vault.mock_calls))


def test_a_remedy_has_a_line_for_all_that_a_waiting_job_lacks(fake: Any) -> None:
    fake(placeholders, data_missed_in=stub(side_effect=[[], [SECRET]]), data_read_by=lambda _: [KEY, SECRET])
    data = JobData(*empty(), ExitStack())
    assert data.remedy({}, "Exit Code: 1") == ""
    remedy = data.remedy({}, "Missing: vault.read(kv/data/a)")
    assert "`consul kv put db VALUE` to --nomad-job-pre-script" in remedy
    assert f"`{SECRET.remedy}` to the fixture nomad_vault" in remedy


@pytest.fixture
def commands(fake: Any) -> list[str]:
    """The arguments of each command that is run."""
    run: list[str] = []
    fake(prerequisites, environment_of=nullcontext, find_program=lambda _: "nomad", host_of=lambda *_: host())
    fake(prerequisites, why_it_fails=lambda command, *_, **__: run.append(" ".join(command[1:])))
    return run


@pytest.mark.parametrize(("lacks", "record", "runs"), [((), None, 1), ((), {}, 0), (["dedicated"], None, 0)])
def test_a_pre_script_runs_once_and_only_in_the_runs_own_cluster(
    commands: list[str], tmp_path: Path, lacks: Any, record: Any, runs: int
) -> None:
    (script := tmp_path / "seed.sh").write_text("true")
    cluster = cluster_of([], [], lacks, **{"nomad.variable.return_value": record})
    prerequisites.run_pre_script(cluster, script)
    assert len(commands) == cluster.nomad.put_variable.call_count == runs


def apply(folder: Path, kind: Any, name: str, *, has_acls: bool = True, exists: bool = False, lacks: Any = ()) -> Any:
    """Apply a specification beside the job web, and return the paths that are deleted afterwards."""

    def get(path: str, **_: Any) -> Any:
        if path == "/v1/volumes":
            return next(volumes)
        if path == "/v1/namespaces" or exists:
            return []
        raise refusal(404)

    volumes = iter([[], [{"ID": "v1", "Name": name, "NodeID": "n1"}]])
    cluster = cluster_of([], [], lacks, **{"nomad.get": get, "nomad.nodes": lambda: [{"ID": "n1", "Status": "ready"}]})
    cluster.nomad.node.return_value = {"Status": "ready", "HostVolumes": {name: {}} if exists else {}}
    cluster.nomad.agent.return_value = {"config": {"ACL": {"Enabled": has_acls}}}
    (folder / "a.hcl").write_text("")
    with ExitStack() as stack:
        jobs = [JobFile(folder / "web.nomad", spec={"ID": "web", "Namespace": "shop"})]
        prerequisites.Specifications(cluster, jobs, stack)._apply_all([Specification(folder / "a.hcl", kind, name)])
    return [call.args[0] for call in cluster.nomad.delete.call_args_list]


@pytest.mark.parametrize(
    ("kind", "name", "command", "deleted"),
    [
        ("variable", "app", "var put -in=hcl", ["/v1/var/app"]),
        ("node pool", "gpu", "node pool apply", ["/v1/node/pool/gpu"]),
        ("host volume", "db", "volume create", ["/v1/volume/host/v1"]),
        (
            "ACL policy",
            "",
            "acl policy apply -namespace=shop -job=web shop-web",
            ["/v1/acl/policy/shop-web", "/v1/namespace/shop"],
        ),
    ],
)
def test_a_specification_is_applied_and_removed_unless_it_exists(
    commands: list[str], tmp_path: Path, kind: str, name: str, command: str, deleted: list[str]
) -> None:
    assert apply(tmp_path, kind, name, exists=True) == commands == []
    assert apply(tmp_path, kind, name) == deleted
    assert [one[: len(command)] for one in commands] == [command]


@pytest.mark.parametrize(
    ("kind", "name", "cluster", "why"),
    [
        ("CSI volume", "db", {}, "outside of the run"),
        ("ACL policy", "anonymous", {}, "without a token"),
        ("ACL policy", "web", {"has_acls": False}, ""),
        ("variable", "app", {"lacks": ["dedicated"]}, "a connected cluster"),
    ],
)
def test_a_specification_that_could_harm_or_is_needless_is_not_applied(
    commands: list[str], tmp_path: Path, fake: Any, kind: str, name: str, cluster: Any, why: str
) -> None:
    stated: list[str] = []
    fake(prerequisites.substitutions, state=lambda line, _: stated.append(line))
    assert apply(tmp_path, kind, name, **cluster) == commands == []
    assert [why in line for line in stated] == [True] * bool(why)


def test_a_specification_that_cannot_be_read_is_not_overwritten() -> None:
    specifications = prerequisites.Specifications(stub(**{"nomad.get.side_effect": refusal(403)}), [], ExitStack())
    variable = Specification(Path("a.hcl"), "variable", "nomad/jobs")
    with pytest.raises(AgentApiError):
        specifications._exists(variable, "a")
    assert specifications._name(variable) == "nomad/jobs"
