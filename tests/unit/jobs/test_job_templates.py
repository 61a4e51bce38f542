"""Which job files are templates, and that a plain job is none, however broken it is."""

from pathlib import Path

import pytest
from support.cases.configurations import write

from nomad_testkit.jobs.files import JobSource
from nomad_testkit.jobs.templates import template_kind, unrendered

LEVANT = "Levant or Nomad Pack"
PLAIN = """
variable "ports" { default = ["http"] }
locals { page = "{{ key \\"page\\" }}" }
job "web" {
  datacenters = ["dc1"] # not {{ dc }}
  group "g" {
    count = 1
    dynamic "service" {
      for_each = var.ports
      content { port = "${service.value}" }
    }
    task "t" {
      driver = "docker"
      env {
        TAG = "1"
      }
      config {
        image = "web:${TAG}"
        args  = ["-bind={{ GetPrivateIP }}:${NOMAD_PORT_http}", "${meta.rack}", "${DB_HOST}", "[[ -f a ]]"]
        logging {
          config { image = "{{.ImageName}}" }
        }
      }
      template {
        data = <<EOF
{{ range service "db" }}DB_HOST={{ .Address }}{{ end }}
%{ for port in var.ports }${port}%{ endfor }
host = ${HOST}
EOF
      }
      dynamic "template" {
        content { data = "{% raw %}{{ states }}{% endraw %}{% include 'base.html' %}" }
      }
    }
  }
}
"""


def changed(old: str, new: str) -> str:
    assert old in PLAIN
    return PLAIN.replace(old, new, 1)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("", ""),
        ("count = 1", "count = "),
        ("count = 1", "count = ${var.count}"),
        ("count = 1", "count = [[1]]"),
        ('["dc1"]', '["${ports}"]'),
        ('"web:${TAG}"', "${TAG}"),
        ('"${meta.rack}", ', '"${meta.rack}, '),
        ("<<EOF", "<EOF"),
        ("\nEOF", "\nEOT"),
        ("config {", "config {{"),
        ("config {", "config"),
    ],
)
@pytest.mark.parametrize("name", ["web.nomad", "web.nomad.tpl"])
def test_a_plain_job_is_no_template_even_with_a_mistake(old: str, new: str, name: str, tmp_path: Path) -> None:
    text = changed(old, new)
    assert (template_kind(text, tmp_path / name), unrendered(text, tmp_path / name)) == ("", "")


@pytest.mark.parametrize(
    ("new", "kind"),
    [
        ("{% if many %}count = 3{% endif %}", "Jinja"),
        ("count = {{ counts['web'] | default(\"1\") }}", "Jinja"),
        ("{# one is enough #}", "Jinja"),
        ("%{ if many }count = 3%{ endif }", "Terraform"),
        ("count = ${count}", "Terraform"),
        ('meta { a = "%{ for one in servers }${one}%{ endfor }" }', "Terraform"),
        ("count = [[ .count ]]", LEVANT),
        ("[[ with .group ]]", LEVANT),
        ('count = {{ env "COUNT" }}', "Go"),
        ("count = <%= @count %>", "ERB"),
        ("count = ${COUNT}", "envsubst"),
        ("count = $COUNT", "envsubst"),
    ],
)
def test_a_tag_in_the_code_names_the_language(new: str, kind: str, tmp_path: Path) -> None:
    assert template_kind(changed("count = 1", new), tmp_path / "web.nomad") == kind


@pytest.mark.parametrize(
    ("name", "old", "new", "kind"),
    [
        ("a.nomad", "web:${TAG}", "{{ image }}", "Jinja"),
        ("a.nomad", 'job "web"', 'job "{{ .Name }}"', "Go"),
        ("a.nomad", "dc1", "${datacenter}", "Terraform"),
        ("a.nomad", "${meta.rack}", "[[ .rack ]]", LEVANT),
        ("a.nomad", "${meta.rack}", "{% raw %}${meta.rack}{% endraw %}", "Jinja"),
        ("a.nomad", "host = ${HOST}", "{% include 'script.sh' %}", "Jinja"),
        ("a.nomad", "${TAG}", "${image_tag}", ""),
        ("a.tpl", "${TAG}", "${VERSION}", "envsubst"),
        ("a.tpl", "${meta.rack}", "<%= rack %>", "ERB"),
        ("a.tftpl", "", "", "Terraform"),
        ("a.j2", "", "", "Jinja"),
        ("rendered.nomad", "${TAG}", "${image_tag}", "Terraform"),
        ("each/a.nomad", "${TAG}", "${image_tag}", "Terraform"),
    ],
)
def test_a_template_that_nomad_parses_is_recognized(name: str, old: str, new: str, kind: str, tmp_path: Path) -> None:
    renders = 'templatefile("${path.module}/../jobs/rendered.nomad", {}) templatefile("../jobs/each/${each.key}", {})'
    write(tmp_path, **{"terraform/main.tf": renders, "jobs/script.sh": ""})
    text, path = changed(old, new), tmp_path / "jobs" / name
    assert (unrendered(text, path), template_kind(text, path)) == (kind, kind)


@pytest.mark.parametrize("name", ["a.tftpl", "a.j2"])
def test_a_suffix_alone_makes_no_template(name: str, tmp_path: Path) -> None:
    text = 'job "a" {\n  template { data = "${NOMAD_JOB_NAME}{{ range nodes }}{{ .Node }}{{ end }}" }\n}\n'
    assert unrendered(text, tmp_path / name) == ""


@pytest.mark.parametrize(
    ("job", "kind"),
    [('"ID": "{{ name }}"', "Jinja"), ('"Priority": ${priority}', "Terraform"), ('"Meta": {"a": "{{ .A }}"},', "")],
)
def test_a_job_in_json_may_be_a_template(job: str, kind: str, tmp_path: Path) -> None:
    assert template_kind(f'{{"Job": {{{job}}}}}', tmp_path / "a.json") == kind


def test_a_template_that_begins_with_a_brace_is_not_json() -> None:
    assert JobSource("a", "{% import 'lib' as lib %}" + PLAIN, Path()).json() is None
