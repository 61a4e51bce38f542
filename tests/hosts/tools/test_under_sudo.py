"""What root writes into a user's repository is the user's. These tests need root."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.cases import every_command
from support.command_line import call
from support.labs import other_user

from nomad_testkit.baseline.record import Group, Record
from nomad_testkit.baseline.record_files import write_record
from nomad_testkit.errors import NEEDS_ROOT
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.nightly.culprit.repository import changes_since
from nomad_testkit.nightly.session.launcher import run_session
from nomad_testkit.report.origin import origin
from nomad_testkit.runs.substituted import store_substitutions

pytestmark = pytest.mark.ci

USER = 4711
RECORD = Record({"clients": Group({})})


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    git = "git init -q; git add .; git -c user.name=a -c user.email=a@example.com commit -qm one"
    subprocess.run(f"echo a > notes; {git}; chown -R {USER}:{USER} .", shell=True, cwd=tmp_path, check=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SUDO_UID", str(USER))
    monkeypatch.delenv("TOX_ENV_DIR", raising=False)  # pytest would keep its cache there
    return tmp_path


def not_the_users(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.rglob("*") if (path.stat().st_uid, path.stat().st_gid) != (USER, USER))


def test_new_files_are_the_users(repository: Path) -> None:
    assert call("init", "tests/nomad").exit_code == 0
    write_record(RECORD, repository / "baselines/embedded.json")
    assert subprocess.call([sys.executable, "-m", "nomad_testkit", "nightly", "--", "--no-such-option"]) == 2
    assert (repository / "nomad-artifacts/report.html").stat().st_mode & 0o777 == 0o600
    assert not_the_users(repository) == []


def test_a_nights_session_leaves_its_files_to_the_user(repository: Path) -> None:
    store_substitutions(repository / "nomad-artifacts", ["kernel not booted"])
    run_session(["-k", "no_such_test", "--rootdir=.", "--nomad-report=a/report.html"], quiet=True)
    assert (repository / ".pytest_cache").is_dir()
    assert not_the_users(repository) == []


@pytest.mark.parametrize("workers", ["0", "1"])
def test_plain_pytest_leaves_its_caches_to_the_user(repository: Path, workers: str) -> None:
    (repository / "test_mine.py").write_text("def test_it(): assert True")
    os.chown(repository / "test_mine.py", USER, USER)
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    subprocess.run([sys.executable, "-m", "pytest", "--rootdir=.", "-n", workers], env=environment, check=True)
    assert {".pytest_cache", "__pycache__"} <= {path.name for path in repository.iterdir()}
    assert not_the_users(repository) == []


def test_a_baseline_keeps_its_owner_and_mode(repository: Path) -> None:
    (file := repository / "notes").chmod(0o664)
    os.chown(file, 12, 13)
    write_record(RECORD, file)
    assert (file.stat().st_uid, file.stat().st_gid, file.stat().st_mode & 0o777) == (12, 13, 0o664)


def test_gits_index_is_not_rewritten(repository: Path) -> None:
    assert "has not changed" in changes_since(origin({}, repository).commit, repository, artifacts=Path("none"))[0]
    assert not_the_users(repository) == []


def test_the_state_stays_roots(repository: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", "state")
    replace_private(private_folder(repository / "state/runs") / "key", "")
    assert not_the_users(repository) == ["key", "runs", "state"]


def test_no_other_user_gets_a_private_file(repository: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SUDO_UID", "12")
    replace_private(repository / "report.html", "")
    assert not_the_users(repository) == ["report.html"]


def test_no_command_ends_in_a_traceback_over_roots_files(repository: Path) -> None:
    (closed := repository / "of-root").mkdir(mode=0o700)
    places = {f"NOMAD_TESTKIT_{name}": str(closed / name) for name in ("STATE", "CACHE")}
    program = f"import os; os.environ |= {places}\n{Path(every_command.__file__).read_text()}"
    command = other_user.command(USER, "-c", program)
    outcomes = json.loads(subprocess.check_output(command))
    assert every_command.crashes(outcomes) == {}
    assert NEEDS_ROOT in outcomes["ami list"][1]
    assert NEEDS_ROOT in outcomes["report"][1]
    assert "- root: " in outcomes["up"][1]


def test_a_cloud_that_the_user_cannot_see_is_not_cut_off(repository: Path) -> None:
    target = {"warden_pid": os.getpid(), "state_dir": str(repository)}
    program = f"from nomad_testkit.ec2.cut_off import is_cut_off; print(is_cut_off({target}))"
    assert subprocess.check_output(other_user.command(USER, "-c", program), text=True) == "False\n"
