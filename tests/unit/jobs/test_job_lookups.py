"""What a job looks up, and the specifications that lie beside it."""

from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.jobs.lookups import data_missed_in, data_read_by, looked_up_services, node_facts
from nomad_testkit.jobs.search import files_among
from nomad_testkit.jobs.specifications import specifications


def with_task(**task: Any) -> dict[str, Any]:
    group = {"Name": "g", "Tasks": [{"Name": "t", **task}], "Services": [{"Name": "own"}]}
    return {"ID": "web", "Namespace": "shop", "TaskGroups": [group]}


def with_template(text: str, **template: str) -> dict[str, Any]:
    return with_task(Templates=[{"EmbeddedTmpl": text, **template}])


def with_secret_block(provider: str, path: str) -> dict[str, Any]:
    block = {"Name": "db", "Provider": provider, "Path": path}
    return with_task(Secrets=[block], Env={"URL": "${secret.db.user}:${secret.db.pass-word}@${secret.dbx.host}"})


@pytest.mark.parametrize(
    ("spec", "lines"),
    [
        (with_template('A={{ key "a/b" }} {{- key `c@dc2` | toUpper -}}'), ["kv put a/b VALUE", "kv put c VALUE"]),
        (with_template('{{ keyOrDefault "a" "1" }} key "b" {{/* key "c" */}}'), []),
        (with_template('{{ if keyExists "a" }}{{ key "a" }}{{ end }}'), []),
        (with_template('{{ key "a" }} [[ key "b" ]]', LeftDelim="[[", RightDelim="]]"), ["kv put b VALUE"]),
        (
            with_template('{{ with nomadVar "x" }}{{ .a }}{{ end }}{{ with nomadVar "y" }}{{ .b.Value }}{{ end }}'),
            ["-namespace=shop x a=VALUE", "-namespace=shop y b=VALUE"],
        ),
        (
            with_template('{{ with secret "kv/db" }}{{ .Data.data.pw }}{{ index .Data.data "a-b" }}{{ end }}'),
            ['write("kv/data/db", **{"pw": "VALUE", "a-b": "VALUE"})'],
        ),
        (with_template('{{ with secret "pki/issue/web" "common_name=web" }}{{ end }}'), []),
        (with_secret_block("vault", "team/db"), ['write("team/data/db", **{"user": "VALUE", "pass-word": "VALUE"})']),
        (with_secret_block("nomad", "team/db"), ["-namespace=shop team/db user=VALUE pass-word=VALUE"]),
        (with_secret_block("aws", "team/db"), []),
    ],
)
def test_each_read_has_the_line_that_provides_it(spec: dict[str, Any], lines: list[str]) -> None:
    remedies = [datum.remedy for datum in data_read_by(spec)]
    assert len(remedies) == len(lines)
    assert all(map(str.endswith, remedies, lines, strict=False)), remedies


def test_an_event_names_a_path_that_the_template_computes() -> None:
    spec = with_template('{{ with nomadVar (printf "nomad/jobs/%s" "web") }}{{ .pin }}{{ end }}')
    event = "Missing: health.service(db|passing), nomad.var.block(nomad/jobs/web@shop.global), and 2 more"
    assert [datum.remedy for datum in data_missed_in(event, spec)] == [
        "nomad var put -namespace=shop nomad/jobs/web pin=VALUE"
    ]


def test_services_are_found_in_templates_and_dns_names() -> None:
    text = (
        '{{ range service "primary.db|any" }}{{ end }}{{ nomadService 1 $id "cache" }}{{ service "own" }} service "x"'
    )
    spec = with_task(Templates=[{"EmbeddedTmpl": text}], Env={"URL": "http://api.service.dc1.consul:80"})
    assert looked_up_services(spec) == {"db", "cache", "api"}


def test_a_constraint_is_no_value_of_a_task() -> None:
    spec = with_task(Env={"A": "${meta.role}-${NOMAD_DC}"}, Constraints=[{"LTarget": "${attr.cpu.arch}"}])
    assert node_facts(spec, spec["TaskGroups"][0]) == {"meta.role"}


@pytest.mark.parametrize(
    ("name", "text", "found"),
    [
        ("a.nv.hcl", 'path = "a/b"\nitems {\n k = "v"\n}', ("variable", "a/b")),
        ("a", '\ufeffpath = "a"\r\nitems = { k = "v" }\r\n', ("variable", "a")),
        ("a.json", '{"Namespace": "x", "Path": "a", "Items": {"k": "v"}}', ("variable", "a")),
        ("a.hcl", 'node_pool "gpu" {\n description = ""\n}', ("node pool", "gpu")),
        ("a.hcl", 'name = "shop"\nmeta {\n a = "b"\n}', ("namespace", "shop")),
        ("web.policy.hcl", 'namespace "*" {\n variables {\n path "x" {}\n}\n}', ("ACL policy", "web")),
        ("acl-policy.hcl", 'host_volume "*" {\n policy = "write"\n}', ("ACL policy", "")),
        ("a.volume", 'type = "host"\nname = "db"\nplugin_id = "mkdir"', ("host volume", "db")),
        ("a.hcl", 'id = "db"\nname = "x"\ntype = "csi"', ("CSI volume", "db")),
        ("consul-policy.hcl", 'node "" {\n policy = "read"\n}', None),
        ("client.hcl", 'name = "a"\nclient {\n node_pool = "gpu"\n}', None),
        ("web.vars.hcl", 'namespace = "shop"\nnode_pool = "gpu"', None),
        ("package.json", '{"name": "shop", "type": "module"}', None),
        ("README", "name = whatever {", None),
        ("ci.yml", "name: test\ntype: host\n", None),
    ],
)
def test_the_kind_of_a_specification_follows_from_its_content(
    tmp_path: Path, name: str, text: str, found: tuple[str, str] | None
) -> None:
    (tmp_path / "below").mkdir()
    (tmp_path / "below" / name).write_bytes(text.encode())
    assert [(one.kind, one.name) for one in specifications(files_among([tmp_path]))] == ([found] if found else [])
