"""`init` requires the source that this copy came from, never a bare name and never with credentials."""

import json
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from support.command_line import call, json_answer

import nomad_testkit
from nomad_testkit.onboarding.own_requirement import own_requirement

GIT = {"vcs_info": {"vcs": "git", "requested_revision": "main", "commit_id": "abc123"}}
WHEEL = {"archive_info": {"hashes": {"md5": "1", "sha256": "ff"}}}
PLACEHOLDER = "file:///replace/with/the/source"


@pytest.mark.parametrize(
    ("url", "facts", "written", "warning"),
    [
        ("https://example.com/kit.git", GIT, "git+https://example.com/kit.git@abc123", ""),
        (
            "ssh://git@example.com/kit",
            {**GIT, "subdirectory": "a"},
            "git+ssh://git@example.com/kit@abc123#subdirectory=a",
            "",
        ),
        ("https://${USER}:${TOKEN}@example.com/k", GIT, "git+https://${USER}:${TOKEN}@example.com/k@abc123", ""),
        ("https://token@example.com/kit", GIT, "git+https://example.com/kit@abc123", "login or query is left out"),
        ("ssh://me:word@example.com:22/kit", GIT, "git+ssh://example.com:22/kit@abc123", "login or query is left out"),
        ("https://example.com/k.whl", WHEEL, "https://example.com/k.whl#sha256=ff", ""),
        ("https://example.com/k.zip?key=1", {"archive_info": {}}, "https://example.com/k.zip", "query is left out"),
        ("file:///my%20files/k.whl", WHEEL, "file:///my%20files/k.whl#sha256=ff", "a local path, which CI will not"),
        ("file:///kit", {"dir_info": {}}, "file:///kit", "a local path"),
        ("file:///kit", GIT, "git+file://localhost/kit@abc123", "a local path"),
        (f"https://example.com/ghp_{'a1' * 18}/k.whl", WHEEL, PLACEHOLDER, "is unknown"),
        ("https://example.com/k", {"vcs_info": {"vcs": "git"}}, PLACEHOLDER, "is unknown"),
        ("https://example.com/k.whl --index-url x", WHEEL, PLACEHOLDER, "is unknown"),
        ("", {}, PLACEHOLDER, "is unknown"),
    ],
)
def test_the_recorded_source_is_required(
    url: str, facts: dict[str, object], written: str, warning: str, tmp_path: Path
) -> None:
    (tmp_path / "nomad_testkit-1.0.dist-info").mkdir()
    (tmp_path / "nomad_testkit-1.0.dist-info" / "direct_url.json").write_text(json.dumps({"url": url, **facts}))
    found = own_requirement(tmp_path / "nomad_testkit")
    parsed = Requirement(found.line)
    assert (parsed.name, parsed.url) == ("nomad-testkit", written)
    assert warning in found.warning
    assert bool(warning) == bool(found.warning)


def test_without_a_record_only_a_checkout_is_a_source(tmp_path: Path) -> None:
    assert own_requirement(tmp_path / "nomad_testkit").line.endswith(PLACEHOLDER)
    (tmp_path / "pyproject.toml").write_text('[project]\nname = "another"\n')
    assert own_requirement(tmp_path / "nomad_testkit").line.endswith(PLACEHOLDER)


def test_init_writes_the_source_and_keeps_an_existing_file(tmp_path: Path) -> None:
    line = f"--editable {Path(nomad_testkit.__file__).resolve().parents[1].as_uri()}"
    result = call("init", str(tmp_path / "new"))
    comment, written = (tmp_path / "new" / "requirements.txt").read_text().splitlines()
    assert written == line
    assert "a local path, which CI will not have" in comment
    assert f"warning: requirements.txt: {comment.removeprefix('# ')}" in result.stderr
    (tmp_path / "requirements.txt").write_text("mine\n")
    result = call("init", str(tmp_path))
    assert (tmp_path / "requirements.txt").read_text() == "mine\n"
    assert f"requirements.txt is unchanged; it needs this line, not the bare name: {line}\n" in result.stdout
    assert json_answer("init", str(tmp_path / "third"))["requirement"] == line
