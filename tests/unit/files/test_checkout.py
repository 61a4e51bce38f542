"""A commit is written in the form that the working tree has."""

import hashlib
import shutil
from pathlib import Path

import pytest
from support.commits import commit_all, encrypt_in_git, save

from nomad_testkit.files.git import check_out, git
from nomad_testkit.files.git.secret_files import decrypted_files

BASE = Path("../base")


@pytest.fixture(autouse=True)
def _repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "team").mkdir()
    monkeypatch.chdir(tmp_path / "team")


def written(commit: str = "HEAD") -> tuple[list[str], list[str]]:
    """Return the names of the decrypted and of the unavailable files."""
    found = check_out(Path.cwd(), commit, BASE.resolve())
    return [file.name for file in found.decrypted], [file.name for file in found.unavailable]


def pointer(content: str) -> str:
    checksum = hashlib.sha256(content.encode()).hexdigest()
    return f"version https://git-lfs.github.com/spec/v1\noid sha256:{checksum}\nsize {len(content)}\n"


@pytest.mark.parametrize(
    ("today", "is_fetched", "expected", "is_unavailable"),
    [
        (pointer("old"), False, pointer("old"), False),
        (pointer("new"), True, pointer("old"), False),
        ("old", False, "old", False),
        ("new", True, "old", False),
        ("new", False, pointer("old"), True),
        (None, True, "old", False),
        (None, False, pointer("old"), False),
    ],
)
def test_lfs_is_never_asked(today: str | None, is_fetched: bool, expected: str, is_unavailable: bool) -> None:
    save({".gitattributes": "*.bin filter=lfs\n", "a b.bin": pointer("old")})
    commit_all(Path())
    for key, value in {"process": "touch asked; false", "required": "true"}.items():
        git(Path(), "config", f"filter.lfs.{key}", value)
    checksum = hashlib.sha256(b"old").hexdigest()
    save(
        {
            "a b.bin": today,
            **({f".git/lfs/objects/{checksum[:2]}/{checksum[2:4]}/{checksum}": "old"} if is_fetched else {}),
        }
    )
    assert written() == ([], ["a b.bin"] if is_unavailable else [])
    assert ((BASE / "a b.bin").read_text(), Path("asked").exists()) == (expected, False)


@pytest.mark.parametrize("change", [{}, {"a.key": "new"}, {"a.key": None}, {".gitattributes": "", "a.key": "new"}])
def test_an_unlocked_checkout_gives_plain_text(change: dict[str, str | None]) -> None:
    encrypt_in_git(Path(), "*.key")
    save({"a.key": "old"})
    Path("a.key").chmod(0o755)
    commit_all(Path())
    save(change)
    commit_all(Path())
    assert written("HEAD~") == (["a.key"], [])
    assert ((BASE / "a.key").read_text(), bool((BASE / "a.key").stat().st_mode & 0o100)) == ("old", True)


@pytest.mark.parametrize(("today", "unavailable"), [("b2xk\n", []), ("old", []), ("new", ["a.key"])])
def test_a_filter_that_fails_stops_nothing(today: str, unavailable: list[str]) -> None:
    encrypt_in_git(Path(), "*.key")
    save({"a.key": "old"})
    commit_all(Path())
    git(Path(), "config", "filter.crypt.smudge", "false")
    git(Path(), "config", "filter.crypt.required", "true")
    save({"a.key": today})
    assert written()[1] == unavailable
    assert (BASE / "a.key").read_text() == ("old" if today == "old" else "b2xk\n")


def test_a_file_that_was_decrypted_in_place_is_secret() -> None:
    save({"a.yml": "db: ENC[AES256_GCM,data:Tr7o]", "b.yml": "$ANSIBLE_VAULT;1.1;AES256\n31", "c.yml": "size: 1"})
    commit_all(Path())
    save({"a.yml": "db: swordfish", "b.yml": "$ANSIBLE_VAULT;1.1;AES256\n3132", "c.yml": "size: 22"})
    assert decrypted_files(Path.cwd()) == {Path("a.yml").resolve()}
    assert (written(), (BASE / "a.yml").read_text()) == ((["a.yml"], []), "db: swordfish")


@pytest.fixture
def submodule() -> None:
    """The submodule lib, with an encrypted file."""
    Path("lib").mkdir()
    encrypt_in_git(Path("lib"), "*.key")
    save({"lib/a.key": "old"})
    commit_all(Path("lib"))
    git(Path(), "init", "-q", "-b", "main")
    git(Path(), "submodule", "add", "./lib", "lib")
    git(Path(), "submodule", "absorbgitdirs")
    commit_all(Path())


@pytest.mark.usefixtures("submodule")
@pytest.mark.parametrize("change", ["status", "mv lib moved", "rm -q lib"])
def test_a_submodule_is_found_wherever_the_branch_has_put_it(change: str) -> None:
    assert decrypted_files(Path.cwd()) == {Path("lib/a.key").resolve()}
    git(Path(), *change.split())
    assert (written(), (BASE / "lib/a.key").read_text()) == ((["a.key"], []), "old")


@pytest.mark.usefixtures("submodule")
@pytest.mark.parametrize("is_initialized", [True, False])
def test_a_submodule_without_that_commit_stays_empty(is_initialized: bool) -> None:
    shutil.rmtree("lib")
    Path("lib").mkdir()
    if is_initialized:
        commit_all(Path("lib"))
    assert (written(), list((BASE / "lib").iterdir())) == (([], ["lib"] if is_initialized else []), [])
