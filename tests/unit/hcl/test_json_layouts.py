"""A user's JSON means the same in every layout."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from nomad_testkit import substitutions
from nomad_testkit.hcl.syntax import ParseError, load_json
from nomad_testkit.jobs.specifications import specifications
from nomad_testkit.provision.terraform.config.configuration import discovery_arguments
from nomad_testkit.provision.terraform.tool import required_version

LAYOUTS = {
    "one line": {"separators": (",", ":")},
    "no indent": {"indent": 0},
    "tabs": {"indent": "\t"},
    "commas first": {"separators": ("\r\n, ", "\r\n: ")},
}
Write = Callable[[str, object], Path]


@pytest.fixture(params=LAYOUTS.values(), ids=list(LAYOUTS))
def write(request: pytest.FixtureRequest, tmp_path: Path) -> Write:
    def written(name: str, document: object) -> Path:
        (tmp_path / name).write_text(json.dumps(document, **request.param))
        return tmp_path / name

    return written


def test_specifications_are_found(write: Write) -> None:
    files = [
        write("web.nv.json", {"Path": "nomad/jobs/web", "Items": {"greeting": "hello"}}),
        write("shop.json", {"Description": "ours", "Name": "shop"}),
        write("package.json", {"version": "1", "name": "shop"}),
    ]
    found = [(one.kind, one.name) for one in specifications(files)]
    assert found == [("namespace", "shop"), ("variable", "nomad/jobs/web")]


def test_terraforms_version_and_tags_are_found(write: Write) -> None:
    modules = {name: {"source": "./m", "cluster_tag_key": name, "cluster_tag_value": "x"} for name in "ab"}
    folder = write("main.tf.json", {"module": modules, "terraform": {"required_version": "~> 1.9"}}).parent
    assert required_version(folder) == "~> 1.9"
    assert discovery_arguments(folder) == [('"a"', '"x"'), ('"b"', '"x"')]


def test_a_broken_variable_is_reported_without_its_content(tmp_path: Path) -> None:
    for name in ("web.nv.json", "other.json"):
        (tmp_path / name).write_text('{"Path": "web", "Items": {"word": "swordfish",}}')
    with substitutions.collected() as lines:
        assert specifications(tmp_path.iterdir()) == []
    (line,) = lines
    assert line.startswith("the variable in web.nv.json is not applied: invalid JSON at line 1")
    assert "swordfish" not in line


def test_deep_nesting_is_a_parse_error() -> None:
    with pytest.raises(ParseError, match="nested too deeply"):
        load_json("[" * 200_000)
