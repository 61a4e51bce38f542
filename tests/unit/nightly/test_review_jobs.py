"""Where a review finds its base's jobs and other environments, and whether it needs hosts."""

import re
from pathlib import Path

import pytest
from support.commits import commit_all, save

from nomad_testkit.errors import UsageError
from nomad_testkit.jobs import parsing
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.preflight import preflight
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.review import job_inputs
from nomad_testkit.nightly.review.inputs import Change
from nomad_testkit.nightly.review.tree import Repository

INI = "[pytest]\nnomad_infrastructure = cluster\nnomad_jobs = jobs\nnomad_job_var_file =\n common.hcl\n env/prod.hcl\n"
WEB = 'variable "tag" {}\nvariable "zone" {}\njob "web" {\n  # service "db"\n}\n'
FILES = {
    "pytest.ini": INI,
    "cluster/example.toml": '[clients.dc1]\ndrivers = ["exec"]\n',
    "common.hcl": 'zone = "a"\n',
    "env/prod.hcl": 'tag = "1"\n',
    "env/staging.hcl": 'tag = "1"\n',
    "jobs/web.nomad": WEB,
    "jobs/db.nomad": 'job "db" {\n}\n',
    "jobs/mail.nomad": 'job "mail" {\n  a = file("mail.conf")\n}\n',
    "mail.conf": "1",
}


def converted(_, source, __, var_files):
    """Stand in for Nomad's parser: it drops `//` comments, and reads files from the current directory."""
    name = re.search(r'job "(\w+)"', source.text)[1]
    read = [Path(file).read_text() for file in (*re.findall(r'file\("(.+)"\)', source.text), *var_files)]
    template = {"EmbeddedTmpl": "".join(f"{{{{ {one} }}}}" for one in re.findall(r"# (.*)", source.text))}
    group = {"Name": "g", "Services": [{"Name": name}], "Tasks": [{"Name": "t", "Templates": [template]}]}
    return {"ID": name, "Text": [re.sub(r"//.*\n", "", source.text), *read], "TaskGroups": [group]}


@pytest.fixture(autouse=True)
def _repository(tmp_path, monkeypatch):
    (tmp_path / "team").mkdir()
    monkeypatch.chdir(tmp_path / "team")
    monkeypatch.setattr(parsing, "convert", converted)
    monkeypatch.setattr(job_inputs, "get_agent", lambda *_, **__: type("Agent", (), {"path": None}))
    save(FILES)
    commit_all(Path())


def planned(files, request):
    save({name: text for name, text in files.items() if text is not None})
    for name in (name for name, text in files.items() if text is None):
        Path(name).unlink()
    example = ExampleRun(request, Places.within(Path("nomad-artifacts")))
    example.plan = preflight(example.read_project(), (), print)
    repository = Repository(Path.cwd(), [example.planned])
    return example, Change.since("HEAD", repository, request), repository


def reviewed(files, request=None):
    example, change, repository = planned(files, request or Request())
    (scratch := Path("../scratch").resolve()).mkdir()
    checkout = repository.check_out("HEAD", scratch, has_own_settings=True)
    return example.planned[0].settings, job_inputs.base_request(example, change, repository, checkout)


def within(paths, folder):
    return paths and [str(Path(path).relative_to(folder)) for path in paths]


@pytest.mark.parametrize(
    ("files", "removed"),
    [
        ({"jobs/web.nomad": f"// a comment\n{WEB}"}, []),
        ({"jobs/db.nomad": None, "jobs/data/db.nomad": FILES["jobs/db.nomad"]}, []),
        ({"env/staging.hcl": '# a comment\ntag = "1"\n'}, []),
        ({"Makefile": "all:"}, []),
        ({"jobs/mail.nomad": None}, ["mail"]),
        ({"jobs/db.nomad": None}, None),
        ({"jobs/mail.nomad": "<<<<<<< ours"}, None),
        ({"jobs/web.nomad": WEB.replace("db", "dc")}, None),
        ({"jobs/new.nomad": 'job "new" {\n}\n'}, None),
        ({"mail.conf": "2"}, None),
        ({"env/prod.hcl": 'tag = "2"\n'}, None),
        ({"env/staging.hcl": 'tag = "2"\n'}, None),
        ({"env/test.hcl": 'tag = "1"\n'}, None),
    ],
)
def test_hosts_boot_only_if_a_job_has_to_run(files, removed):
    assert job_inputs.removed_if_none_runs(*reviewed(files), print) == removed


@pytest.mark.parametrize(
    ("name", "text", "var_files", "is_new"),
    [
        ("env/staging.hcl", 'tag = "2"\n', ["common.hcl", "env/staging.hcl"], False),
        ("env/staging.hcl", "", ["common.hcl", "env/staging.hcl"], False),
        ("env/test.vars.json", '{"tag": "2"}', ["common.hcl", "env/test.vars.json"], True),
    ],
)
def test_another_environment_takes_the_place_of_its_counterpart(name, text, var_files, is_new):
    _, base = reviewed({name: text})
    [environment] = base.environments
    assert (environment.name, within(environment.var_files, Path.cwd())) == (name, var_files)
    assert within(environment.var_files_of_base, base.folder) == (None if is_new else var_files)


def test_a_mistyped_key_of_another_environment_is_refused():
    with pytest.raises(UsageError, match=r"staging\.hcl: found tga, which no job declares"):
        reviewed({"env/staging.hcl": 'tga = "2"\n'})


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"jobs/db.nomad": 'job "store" {\n}\n'}, True),
        ({"jobs/api/main.tf": "", "jobs/api/api.tpl": None}, False),
        ({"jobs/api/api.tpl": 'job "api" {\n  a = 1\n}\n'}, False),
        ({"pytest.ini": f"{INI}nomad_tests = own\n", "own/test_a.py": ""}, False),
    ],
)
def test_the_base_needs_its_own_night_only_for_what_is_no_job_file(files, expected):
    resource = 'resource "nomad_job" "api" { jobspec = file("${path.module}/api.tpl") }'
    save({"jobs/api/main.tf": resource, "jobs/api/api.tpl": 'job "api" {\n}\n'})
    commit_all(Path())
    assert job_inputs.needs_no_base_night(*planned(files, Request())) == expected


def test_the_base_has_its_own_settings():
    moved = {"pytest.ini": INI.replace("= jobs", "= nomad").replace("prod", "staging"), "nomad/web.nomad": WEB}
    _, base = reviewed(moved)
    assert within([*base.paths, *base.var_files], base.folder) == ["jobs", "common.hcl", "env/prod.hcl"]


def test_an_option_applies_to_both_sides():
    _, base = reviewed({}, Request(settings={"jobs": ["jobs/web.nomad"]}))
    assert within(base.paths, base.folder) == ["jobs/web.nomad"]


@pytest.mark.parametrize(("name", "is_same"), [("jobs/a.nv.hcl", False), ("jobs/notes.txt", True)])
def test_a_changed_specification_concerns_all_jobs(name, is_same):
    text = "some words" if is_same else 'path = "a"\nitems = { a = "1" }\n'
    assert job_inputs.has_same_specifications(*reviewed({name: text})) == is_same
