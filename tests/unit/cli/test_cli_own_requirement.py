"""`init` requires a source that CI can install, never a bare name and never with credentials."""

import json
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from support.command_line import WHEEL, json_answer
from support.commits import commit_all, save
from support.documents import ROOT

from nomad_testkit.files.git import git
from nomad_testkit.onboarding.obstacles import night
from nomad_testkit.onboarding.own_requirement import own_requirement

GIT = {"vcs_info": {"vcs": "git", "requested_revision": "main", "commit_id": "abc123"}}
ARCHIVE = {"archive_info": {"hashes": {"md5": "1", "sha256": "ff"}}}


@pytest.fixture(autouse=True)
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(night, "missing_programs", lambda *_: [])
    (tmp_path / "team").mkdir()
    monkeypatch.chdir(tmp_path / "team")
    save({"main.tf": 'resource "aws_instance" "nomad" {}\n'})
    commit_all(Path())


def obstacles() -> list[dict]:
    return [obstacle for obstacle in json_answer("init")["obstacles"] if obstacle["kind"] == "ci-requirement"]


@pytest.mark.parametrize(
    ("url", "facts", "written"),
    [
        ("https://example.com/kit.git", GIT, "git+https://example.com/kit.git@abc123"),
        ("https://example.com/k", {**GIT, "subdirectory": "a"}, "git+https://example.com/k@abc123#subdirectory=a"),
        ("https://example.com/k.whl", ARCHIVE, "https://example.com/k.whl#sha256=ff"),
        ("ssh://git@example.com/kit", GIT, None),
        ("https://${USER}:${TOKEN}@example.com/k", GIT, None),
        ("https://token@example.com/kit", GIT, None),
        ("https://example.com/k.zip?key=1", ARCHIVE, None),
        ("http://localhost:8000/k.whl", ARCHIVE, None),
        ("file:///my%20files/k.whl", ARCHIVE, None),
        ("file:///kit", {"dir_info": {}}, None),
        (f"https://example.com/ghp_{'a1' * 18}/k.whl", ARCHIVE, None),
        ("https://example.com/k", {"vcs_info": {"vcs": "git"}}, None),
        ("https://example.com/k.whl --index-url x", ARCHIVE, None),
        ("", {}, None),
    ],
)
def test_only_a_url_without_a_login_is_required(url: str, facts: dict[str, object], written: str | None) -> None:
    save({"nomad_testkit-1.0.dist-info/direct_url.json": json.dumps({"url": url, **facts})})
    assert own_requirement(Path("nomad_testkit")).line == (f"nomad-testkit @ {written}" if written else f"./{WHEEL}")


def test_the_wheel_has_the_whole_package_and_runs(tmp_path: Path) -> None:
    assert obstacles() == []
    assert Path("requirements.txt").read_text().splitlines()[-1] == f"./{WHEEL}"
    with zipfile.ZipFile(WHEEL) as wheel:
        wheel.extractall(tmp_path / "site")
        packed = {member.filename.replace("nomad_testkit/_bundled/", ""): member for member in wheel.infolist()}
    for line in git(ROOT, "ls-files", "--stage", "nomad_testkit", "examples", "fixtures").splitlines():
        mode, _, _, name = line.split(maxsplit=3)
        assert packed[name].external_attr >> 16 == int(mode, 8), name
    code = "import importlib.metadata as m, nomad_testkit as n; print(n.__file__, m.files('nomad-testkit')[0].locate())"
    places = subprocess.check_output([sys.executable, "-c", code], cwd=tmp_path / "site", text=True).split()
    assert [Path(tmp_path, "site", place).is_relative_to(tmp_path / "site") for place in places] == [True, True]


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("boto3 # and nomad-testkit", "does not list"),
        ("-r requirements.txt", "does not list"),
        ("nomad_testkit>=0.10", "the bare name"),
        ("nomad-testkit @ file:///home/ada/kit", "a path on this machine"),
        (f"--editable {ROOT.as_uri()}", "a path on this machine"),
        ("../nomad-testkit", "a path on this machine"),
        ("./nomad_testkit-0.1-py3-none-any.whl", "does not exist"),
        ("nomad-testkit @ git+ssh://git@example.com/kit", "no SSH key"),
        ("nomad-testkit @ https://${TOKEN}@example.com/k.whl", "the variable TOKEN"),
    ],
)
def test_an_existing_file_that_ci_cannot_install_is_an_obstacle_until_the_line_is_pasted(text: str, why: str) -> None:
    save({"requirements.txt": text})
    (obstacle,) = obstacles()
    assert (why in obstacle["what"], Path("requirements.txt").read_text()) == (True, text)
    save({"requirements.txt": obstacle["remedies"][0]["lines"][0]})
    assert obstacles() == []


@pytest.mark.parametrize(
    "text", ["-r ci/own.txt", "--index-url https://example.com/simple\nnomad-testkit==1", "-e ./tools/nomad-testkit"]
)
def test_a_file_that_ci_can_install_gets_no_wheel(text: str) -> None:
    own = {"ci/own.txt": "nomad-testkit @ https://example.com/k.whl", "tools/nomad-testkit/pyproject.toml": ""}
    save({"requirements.txt": text, **own})
    assert (obstacles(), Path(WHEEL).exists()) == ([], False)


def test_a_wheel_that_git_ignores_is_an_obstacle_until_it_is_added() -> None:
    save({".gitignore": "*.whl"})
    assert ["git ignores" in obstacle["what"] for obstacle in obstacles()] == [True]
    git(Path(), "add", "--force", WHEEL)
    assert obstacles() == []
