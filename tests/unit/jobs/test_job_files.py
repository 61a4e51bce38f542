"""Texts of jobs: their encodings and forms, the files that they name, and what sets their variables."""

import json
import re
import runpy
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.errors import UsageError
from nomad_testkit.jobs.files import (
    JobSource,
    Text,
    explain_files,
    inline_files,
    read_source,
    variables_of,
)
from nomad_testkit.modules.bundle import fixtures_dir


@pytest.mark.parametrize(
    ("data", "reasons"),
    [
        ('job "x" {}'.encode("utf-16"), ["is not UTF-8"]),
        ('job "ä" {}'.encode("latin-1"), ["is not UTF-8", "byte 0xe4 in position 5"]),
    ],
)
def test_a_file_in_another_encoding_is_told(tmp_path: Path, data: bytes, reasons: list[str]) -> None:
    path = tmp_path / "x.hcl"
    path.write_bytes(data)
    with pytest.raises(UsageError) as caught:
        read_source(path)
    for reason in (str(path), *reasons):
        assert reason in str(caught.value)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('job "x" {}' + " " * (4 << 20), "the given HCL has 4 MiB; expected a job of at most 4 MiB"),
        ('{"Job": ' + "[" * 500_000 + "]" * 500_000 + "}", "nested too deeply"),
    ],
    ids=["large", "deep"],
)
def test_a_job_that_no_server_would_take_is_refused_at_once(text: str, reason: str) -> None:
    with pytest.raises(UsageError, match=reason):
        read_source(text).json()


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("web.nomad.hcl", 'for the bundled job of that name, write "bundled:web"'),
        ("bundled:wbe", "there is no job bundled:wbe; did you mean bundled:web?"),
        ("bundled:../jobs/web", "there is no job"),
        ("mien.hcl", "; did you mean mine.hcl?"),
        ("jbos/mine.hcl", "; did you mean jobs?"),
        ("jobs/miin.hcl", "; did you mean mine.hcl?"),
        ("quite-another-thing", "or the HCL text itself"),
        ("jobs", "no job file jobs, which is a folder"),
    ],
)
def test_a_job_file_that_is_nearly_right(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, hint: str) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "jobs").mkdir()
    for file in ("mine.hcl", "jobs/mine.hcl"):
        (tmp_path / file).touch()
    with pytest.raises(UsageError, match=re.escape(hint)):
        read_source(name)


def test_a_job_is_found_here_or_beside_the_calling_code(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tests := tmp_path / "tests").mkdir()
    (tests / "test_web.py").write_text('found = read_source("web.nomad.hcl")')

    def found() -> JobSource:
        source: JobSource = runpy.run_path(str(tests / "test_web.py"), {"read_source": read_source})["found"]
        return source

    (tests / "web.nomad.hcl").write_text("beside")
    assert found().text == "beside"
    (tmp_path / "web.nomad.hcl").write_text("here")
    assert found().text == "here"


@pytest.mark.parametrize("name", ["web", "web.nomad.hcl", "unplaceable/memory"])
def test_a_bundled_job_has_a_prefix(name: str) -> None:
    file = fixtures_dir() / "jobs" / f"{name.partition('.')[0]}.nomad.hcl"
    assert read_source(f"bundled:{name}").text == file.read_text()


# -- JSON

JOB = {"ID": "x", "TaskGroups": [{"Name": "g", "Tasks": None, "Count": None}]}


@pytest.mark.parametrize("wrap", [lambda job: {"Job": job}, lambda job: job])
def test_a_job_in_json_is_read_wrapped_and_bare_with_nomads_defaults(wrap: Any) -> None:
    past = {"Stop": True, "Version": 3, "JobModifyIndex": 9, "ParentID": "p", "Status": "dead"}
    found = JobSource("it", f"\n {json.dumps(wrap({**JOB, **past, 'Type': None}))}", Path()).json()
    assert found == {
        "ID": "x",
        "Name": "x",
        "Type": "service",
        "Datacenters": ["*"],
        "TaskGroups": [{"Name": "g", "Tasks": [], "Count": 1}],
    }


@pytest.mark.parametrize(("given", "count"), [({"Count": 0}, 0), ({"Scaling": {"Min": 2}}, 2), ({}, 1)])
def test_a_groups_count_in_json(given: Mapping[str, Any], count: int) -> None:
    found = JobSource("it", json.dumps({"ID": "x", "TaskGroups": [{"Name": "g", **given}]}), Path()).json()
    assert found is not None
    assert found["TaskGroups"][0]["Count"] == count


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('{"ID": "x"', "it: expected a job in JSON, found Expecting"),
        ('{"Job": 3}', 'expected an object at "Job", found 3'),
        ('{"a": 1}', 'expected a job with "ID" and "TaskGroups", or one in "Job"; found \'a\''),
        ("{}", "found none"),
        ('{"TaskGroups": []}', 'expected a string at "ID", found None'),
        ('{"ID": "x", "TaskGroups": [{}]}', 'expected a list of named groups at "TaskGroups", found [{}]'),
        ('{"ID": "x", "TaskGroups": [1]}', 'it: expected an object at "TaskGroups[0]", found an integer'),
        ('{"ID": "x", "Datacenters": "dc1"}', 'expected a list at "Datacenters", found a string'),
        ('{"ID": "x", "Constraints": [null]}', 'expected an object at "Constraints[0]", found null'),
        ('{"ID": "x", "Meta": {"a": 1}}', 'expected a string at "Meta.a", found an integer'),
        ('{"ID": "x", "TaskGroups": [{"count": true}]}', 'an integer at "TaskGroups[0].Count", found true or false'),
        ('{"ID": "x", "TaskGroups": [{"Name": "g", "Tasks": [{}]}]}', 'expected "Name" in "TaskGroups[0].Tasks[0]"'),
        ('{"ID": "x", "Priority": NaN}', "expected a job in JSON, found NaN"),
        ('{"ID": "x", "Other": ' + "[" * 100 + "]" * 100 + "}", "nested too deeply"),
        ('{"job": ' + "[" * 100 + "]" * 100 + "}", "nested too deeply"),
    ],
)
def test_json_that_is_no_job(text: str, reason: str) -> None:
    with pytest.raises(UsageError, match=re.escape(reason)):
        JobSource("it", text, Path()).json()


def test_hcl_is_left_to_nomad_in_both_of_its_syntaxes() -> None:
    for text in ('job "x" {}', '{"job": {"x": {}}}'):
        assert JobSource("it", text, Path()).json() is None
    assert JobSource("it", '{"ID": "x", "TaskGroups": []}', Path()).json() is not None


# -- files


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf" / "a.txt").write_text('${x} "q"\n')
    (tmp_path / "conf" / "b.txt").write_bytes(b"\xff")
    return tmp_path


def test_files_are_looked_for_beside_the_job(folder: Path) -> None:
    (folder / "x.hcl").write_text('a = file("conf/a.txt")\n')
    assert inline_files(read_source(folder / "x.hcl")) == 'a = "$${x} \\"q\\"\\n"\n'


@pytest.mark.parametrize(
    ("call", "becomes"),
    [
        ('file("conf/a.txt")', '"$${x} \\"q\\"\\n"'),
        ('upper(file( "./conf/a.txt" ))', 'upper("$${x} \\"q\\"\\n")'),
        ('"<${file("conf/a.txt")}>"', '"<${"$${x} \\"q\\"\\n"}>"'),
        ('filebase64("conf/b.txt")', '"/w=="'),
        ('fileset("conf", "*.txt")', '["a.txt", "b.txt"]'),
        ('fileexists("conf/c.txt")', "false"),
        ('fileexists("conf/a.txt")', "true"),
        ('basename("conf/a.txt")', '"a.txt"'),
        ('dirname("conf/a.txt")', '"conf"'),
        ("file(var.x)", "file(var.x)"),
        ('file("${var.x}")', 'file("${var.x}")'),
        ('"file(\\"conf/a.txt\\")" # file("conf/a.txt")', '"file(\\"conf/a.txt\\")" # file("conf/a.txt")'),
    ],
)
def test_functions_of_files_are_filled_in(folder: Path, call: str, becomes: str) -> None:
    text = 'job "x" {{\n  meta {{\n    a = {}\n  }}\n}}\n'
    assert inline_files(JobSource("it", text.format(call), folder)) == text.format(becomes)


@pytest.mark.parametrize(
    ("call", "reason"),
    [
        ('file("conf/a.tx")', "conf/a.tx: No such file or directory; did you mean a.txt?"),
        ('file("conf")', "Is a directory"),
        ('file("conf/b.txt")', "expected a file in UTF-8, or filebase64()"),
        ('fileset("conf")', "it does not take 1 arguments"),
    ],
)
def test_a_file_that_cannot_be_read_is_told(folder: Path, call: str, reason: str) -> None:
    with pytest.raises(UsageError, match=f"it: {re.escape(call)}: .*{re.escape(reason)}"):
        inline_files(JobSource("it", f"a = {call}\n", folder))


def test_nomads_refusal_of_other_calls_gets_the_remedy() -> None:
    assert explain_files("something else") == "something else"
    assert "pass anything else as a variable" in explain_files("Error in function call; filesystem function disabled.")


# -- variables

DECLARES = """
# variable "in_a_comment" {}
/*
variable "in_another" {}
*/
variable "tag" { type = string }
variable "number" { type = number }
variable "flag" { type = bool }
variable zones {
  type    = list(string)
  default = []
}
variable "any" {}
variable "by_default" { default = "1" }
variable "list_by_default" { default = [] }
variables {
  short = "x"
  off   = false
}
job "x" {
  data = <<EOF
variable "in_a_heredoc" {}
EOF
}
"""


def text_of(
    variables: Mapping[str, Any], files: list[Path] | None = None, environ: Mapping[str, str] | None = None
) -> str:
    return variables_of(JobSource("it", DECLARES, Path()), variables, files or [], environ or {})


@pytest.mark.parametrize(
    ("name", "value", "written"),
    [
        ("tag", "1.10", '"1.10"'),
        ("tag", "1e3", '"1e3"'),
        ("tag", "true", '"true"'),
        ("tag", '["a"]', '"[\\"a\\"]"'),
        ("tag", "${x}", '"$${x}"'),
        ("number", "1e3", '"1e3"'),  # which HCL converts to the number that is declared
        ("flag", "true", "true"),
        ("zones", '["a", "b"]', '["a", "b"]'),
        ("any", "010", '"010"'),
        ("by_default", "010", '"010"'),
        ("list_by_default", "[1]", "[1]"),
        ("short", "true", '"true"'),
        ("off", "true", "true"),
    ],
)
def test_the_declared_type_decides_what_a_text_is(name: str, value: str, written: str) -> None:
    assert text_of({name: Text(value)}) == f"{name} = {written}\n"
    assert text_of({}, environ={f"NOMAD_VAR_{name}": value}) == f"{name} = {written}\n"


@pytest.mark.parametrize("value", ["[", "1\nother = 2", ""])
def test_a_text_that_is_no_expression_is_told(value: str) -> None:
    with pytest.raises(UsageError, match="job variable zones: expected an HCL expression"):
        text_of({"zones": Text(value)})


@pytest.mark.parametrize("name", ["in_a_comment", "in_another", "in_a_heredoc", "tga"])
def test_only_what_is_declared_counts(name: str, tmp_path: Path) -> None:
    file = tmp_path / "vars.hcl"
    file.write_text(f'{name} = "x"\n')
    with pytest.raises(UsageError, match=f"but not {name}"):
        text_of({name: "x"})
    with pytest.raises(UsageError, match=rf"vars\.hcl for it: .* but not {name}"):
        text_of({}, [file])
    assert text_of({}, environ={f"NOMAD_VAR_{name}": "x"}) == ""  # as Nomad passes over it
    with pytest.raises(UsageError, match=r"but not tga; did you mean tag\?"):
        text_of({"tga": "x"})


def test_options_win_over_files_the_last_over_the_first_and_these_over_the_environment(tmp_path: Path) -> None:
    first, last = tmp_path / "first.hcl", tmp_path / "last.json"
    first.write_text('tag = "first" # or not\nnumber = 1\nzones = [\n  "a",\n]')
    last.write_text('{"tag": "last ${x}", "short": "s"}')
    environ = {"NOMAD_VAR_number": "9", "NOMAD_VAR_any": "environment", "NOMAD_VAR_short": "environment"}
    lines = text_of({"zones": ["b"]}, [first, last], environ)
    assert sorted(lines.splitlines()) == [
        'any = "environment"',
        "number = 1",
        'short = "s"',
        'tag = "last $${x}"',
        'zones = ["b"]',
    ]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("tag = \n", "expected lines such as count = 3, found"),
        ('variable "tag" {}\n', "found a block; a job declares its variables itself"),
        ("{", "expected variables in JSON"),
    ],
)
def test_a_variables_file_that_is_none(tmp_path: Path, text: str, reason: str) -> None:
    file = tmp_path / "vars.hcl"
    file.write_text(text)
    with pytest.raises(UsageError, match=f"{file}.*{reason}"):
        text_of({}, [file])
