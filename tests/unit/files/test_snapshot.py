# mypy: allow-untyped-defs, allow-untyped-calls
"""The copy of a checkout stays as it was, whatever its owner does next."""

import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest
from commits import commit_all, encrypt_in_git, save

from nomad_testkit.files.git import git
from nomad_testkit.files.scratch import scratch_folder, with_users_paths
from nomad_testkit.files.snapshot import Snapshot
from nomad_testkit.files.snapshot_plan import Need

pytestmark = pytest.mark.integration


class ByName:
    def __init__(self, top):
        self.top = top

    def of(self, path):
        if self.top.is_relative_to(path):
            return Need.CERTAIN
        return Need.POSSIBLE if path.is_relative_to(self.top) and path.name != "venv" else Need.NONE


@pytest.fixture(autouse=True)
def top(tmp_path, monkeypatch):
    (tmp_path / "team").mkdir()
    monkeypatch.chdir(tmp_path / "team")
    save({"a.tf": "first", "venv/lib.py": "", ".gitignore": "*.tfvars\n", "a.tfvars": "ignored"})
    commit_all(Path())
    return Path.cwd()


@pytest.fixture
def take():
    def taken(top):
        snapshot = Snapshot(top, stack.enter_context(scratch_folder()), ByName(top))
        return snapshot, snapshot.place_of(top)

    with ExitStack() as stack:
        yield taken


def state_of(folder):
    return git(folder, "rev-parse", "HEAD", "main"), git(folder, "status", "--porcelain", "--branch")


def test_files_and_commits_stay(top, take):
    save({"a.tf": "uncommitted"})
    before = state_of(top)
    _, copy = take(top)
    save({"a.tf": "later", "a.tfvars": None, "b.tf": "new"})
    commit_all(top, then_branch="other")
    assert state_of(copy) == before
    assert {file.name: file.read_text() for file in copy.glob("*.tf*")} == {
        "a.tf": "uncommitted",
        "a.tfvars": "ignored",
    }


def test_a_linked_worktree_has_its_own_commit(top, take):
    git(top, "worktree", "add", "-q", "-b", "other", "../other")
    save({"../other/a.tf": "other"})
    commit_all(other := top.with_name("other"))
    before = state_of(other)
    _, copy = take(other)
    git(other, "reset", "-q", "--hard", "main")
    assert (state_of(copy), git(copy, "show", "HEAD:a.tf")) == (before, "other")


def test_a_submodule_stays_too(top, take):
    shutil.copytree(top, top.with_name("module"))
    git(top, "-c", "protocol.file.allow=always", "submodule", "add", "-q", str(top.with_name("module")), "module")
    commit_all(top)
    before = state_of(top)
    _, copy = take(top)
    save({"module/a.tf": "later"})
    commit_all(top / "module")
    assert (state_of(copy), (copy / "module/a.tf").read_text()) == (before, "first")


def test_what_is_not_copied_is_found_where_it_was_and_looks_unchanged(top, take):
    save({"../beside.txt": "beside", **{f"monorepo/{number}": "" for number in range(2001)}})
    commit_all(top)
    snapshot, copy = take(top)
    assert [path.name for path in sorted(copy.iterdir()) if path.is_symlink()] == ["monorepo", "venv"]
    assert snapshot.contents.too_large == [top / "monorepo"]
    assert ((copy / "../beside.txt").read_text(), state_of(copy)) == ("beside", state_of(top))


def test_an_encrypted_file_is_read_as_its_owner_reads_it(top, take):
    encrypt_in_git(top, "*.key")
    save({"a.key": "swordfish"})
    commit_all(top)
    _, copy = take(top)
    assert ((copy / "a.key").read_text(), state_of(copy)) == ("swordfish", state_of(top))


def test_what_a_run_writes_is_given_back_unless_the_owner_has_written_it_too(top, take):
    snapshot, copy = take(top)
    save({f"{copy}/out/manifest.json": "built", f"{copy}/a.tf": "of the run", "a.tf": "own", "a.tfvars": "own"})
    assert snapshot.give_back() == [top / "a.tf"]
    assert [Path(name).read_text() for name in ("out/manifest.json", "a.tf", "a.tfvars")] == ["built", "own", "own"]


def test_absolute_paths_lead_to_the_copy_and_are_shown_as_the_owners(top, take):
    snapshot, copy = take(top)
    option = f"--a={top}/a.tf --b={top}/venv/lib.py --c={top}2/a.tf"
    assert snapshot.moved(option) == f"--a={copy}/a.tf --b={top}/venv/lib.py --c={top}2/a.tf"
    assert with_users_paths(snapshot.moved(option)) == option


def with_absolute_link(top):
    (top / "link.tf").symlink_to(top / "a.tf")


def with_bytecode(top):
    save({"__pycache__/a.pyc": ""})


def with_link_in_a_submodule(top):
    shutil.copytree(top, top.with_name("module"))
    git(top, "-c", "protocol.file.allow=always", "submodule", "add", "-q", str(top.with_name("module")), "module")
    (top / "module/link.tf").symlink_to(top / "a.tf")
    commit_all(top / "module")


@pytest.mark.parametrize("arrange", [with_absolute_link, with_bytecode, with_link_in_a_submodule])
@pytest.mark.parametrize("edits", [{}, {"a.tf": "edited"}])
def test_only_what_the_owner_has_edited_looks_edited(top, take, arrange, edits):
    arrange(top)
    git(top, "add", "--force", "--all", "--", ":!a.tfvars")
    commit_all(top)
    save(edits)
    assert git(take(top)[1], "status", "--porcelain") == (" M a.tf\n" if edits else "")


def test_a_link_that_the_owner_has_changed_looks_edited(top, take):
    with_absolute_link(top)
    commit_all(top)
    (top / "link.tf").unlink()
    (top / "link.tf").symlink_to(top / "a.tfvars")
    assert git(take(top)[1], "status", "--porcelain") == " M link.tf\n"


@pytest.mark.parametrize(("afterwards", "removed"), [("", "1"), ("[core]\nautocrlf = false\n", "2")])
def test_a_global_setting_for_the_owners_directory_holds_in_the_copy(top, take, monkeypatch, afterwards, removed):
    included = f'[includeIf "gitdir:{top}/"]\npath = team.config\n'
    save({"../team.config": "[core]\nautocrlf = true\n", "../global.config": included + afterwards, "a.tf": "1\n2\n"})
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(top.with_name("global.config")))
    commit_all(top)
    (top / "a.tf").write_bytes(b"1\r\n3\r\n")
    assert git(take(top)[1], "diff", "--numstat").split() == [removed, removed, "a.tf"]
