"""Write the files of a commit in the form that the working tree has them in.

Git's filters stay off at first, since that of LFS would download every file of the commit. A filtered file then gets
its content only if the working tree has content there, and not a pointer or a ciphertext. Only a partial clone asks
its remote, for the objects that it is missing.
"""

import shutil
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git import lfs
from nomad_testkit.files.git.command import SUBMODULE, Clone
from nomad_testkit.files.git.fetch import with_fetched
from nomad_testkit.files.git.secret_files import decrypted_among, filtered_id
from nomad_testkit.files.scratch import scratch_folder

_WHOLE = ("-c", "core.sparseCheckout=false", "-c", "core.splitIndex=false")


@dataclass
class CheckedOut:
    """What is special about the written files."""

    decrypted: list[Path] = field(default_factory=list)
    unavailable: dict[Path, str] = field(default_factory=dict)
    """Why a file has stayed a pointer or a ciphertext, or a submodule empty, unlike in the working tree."""


def check_out(repository: Path, commit: str, folder: Path, *, may_fetch: bool = False) -> CheckedOut:
    """Write the files of a commit into a directory, with the submodules that the clone has.

    With `may_fetch`, a missing commit comes from the remote. Raise TestkitError and OSError.
    """
    written = CheckedOut()
    _check_out(Clone(repository), commit, folder, written, may_fetch)
    return written


def smudge_object(clone: Clone, name: str, blob: str, driver: str, file: Path) -> bool:
    """Write the object of a path to a file, through a filter, and return whether git could. Raise OSError."""
    with scratch_folder() as scratch:
        # The working tree's attributes may no longer name the filter, and git ignores a failure unless it is required.
        (scratch / "attributes").write_text(f"* filter={driver}\n")
        options = [*_WHOLE, "-c", f"core.attributesFile={scratch}/attributes", "-c", f"filter.{driver}.required=true"]
        apart = clone.having(GIT_INDEX_FILE=scratch / "index")
        try:
            apart.git(*options, "update-index", "--add", "--cacheinfo", "100644", blob, name)
            apart.git(*options, "checkout-index", "--all", f"--prefix={scratch}/files/")
        except TestkitError:
            return False
        file.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(scratch / "files" / name, file)
    return True


def _check_out(clone: Clone, commit: str, folder: Path, written: CheckedOut, may_fetch: bool) -> None:
    with scratch_folder() as scratch:
        clone = clone.fetching_into(scratch)
        if may_fetch and not clone.has(commit):
            clone = with_fetched(clone, commit, scratch)
        earlier = clone.having(GIT_INDEX_FILE=scratch / "index")
        earlier.git(*_WHOLE, "read-tree", commit)
        entries = earlier.entries()
        filters = earlier.filters([name for name, (mode, _) in entries.items() if mode.startswith("100")], "--cached")
        # In the user's working tree, git would fall back to that tree's attributes.
        folder.mkdir(parents=True, exist_ok=True)
        earlier.having(GIT_WORK_TREE=folder).git(*_WHOLE, *clone.without_filters(), "checkout-index", "--all")

        _add_lfs_content(clone, [name for name in filters if filters[name] == lfs.LFS], folder, written)
        others = {name: driver for name, driver in filters.items() if driver != lfs.LFS}
        _decrypt(clone, entries, others, folder, written)
        for name, (mode, its_commit) in entries.items():
            if mode == SUBMODULE and (submodule := _submodule(clone, commit, name, scratch)):
                try:
                    _check_out(submodule, its_commit, folder / name, written, may_fetch)
                except TestkitError:
                    if submodule.has(its_commit):
                        raise
                    remedy = f"run `git fetch origin {its_commit}` in it"
                    written.unavailable[folder / name] = f"the submodule does not have that commit; {remedy}"


def _add_lfs_content(clone: Clone, names: list[str], folder: Path, written: CheckedOut) -> None:
    store = lfs.store_of(clone)
    for name in names:
        today, checksum = clone.top / name, lfs.pointer_in(folder / name)
        if not checksum or lfs.pointer_in(today):
            continue
        if content := lfs.content_of(checksum, store, today):
            shutil.copyfile(content, folder / name)
        elif today.exists():
            written.unavailable[folder / name] = "Git LFS has not fetched that version; run `git lfs fetch --all`"


def _decrypt(
    clone: Clone, entries: dict[str, tuple[str, str]], filters: dict[str, str], folder: Path, written: CheckedOut
) -> None:
    """Give their content to the files of all other filters, and to those that were decrypted in place."""
    now = clone.entries()
    todays_filters = clone.filters(list(now))
    decrypted = set(decrypted_among(clone, {name: clone.top / name for name in now}))
    as_stored = {name for name in todays_filters if name not in decrypted and (clone.top / name).exists()}
    usable = _configured_filters(clone)
    # For a file that is gone, the others of its filter show which form the working tree would have.
    unused = {todays_filters[name] for name in as_stored} - {todays_filters.get(name) for name in decrypted}

    for name, (mode, blob) in entries.items():
        if not mode.startswith("100") or name in as_stored:
            continue
        driver = filters.get(name, "")
        if name not in decrypted:
            if driver in usable - unused and smudge_object(clone, name, blob, driver, folder / name):
                written.decrypted.append(folder / name)
        elif _is_the_same(clone, name, blob, now[name][1], has_filter=driver in usable):
            shutil.copyfile(clone.top / name, folder / name)
            written.decrypted.append(folder / name)
        elif driver in usable and smudge_object(clone, name, blob, driver, folder / name):
            written.decrypted.append(folder / name)
        elif driver or name not in todays_filters:  # otherwise the commit has it from before it was encrypted
            written.unavailable[folder / name] = "git cannot decrypt that version"


def _configured_filters(clone: Clone) -> set[str]:
    commands = clone.config("--get-regexp", r"^filter\..*\.(smudge|process)$")
    return {key.removeprefix("filter.").rpartition(".")[0] for key, command in commands if command}


def _is_the_same(clone: Clone, name: str, blob: str, in_index: str, *, has_filter: bool) -> bool:
    """Return whether the working tree has the content of an object. Without a filter, git cannot see an edit."""
    return blob == (filtered_id(clone, name, clone.top / name) if has_filter else in_index)


def _submodule(clone: Clone, commit: str, path: str, scratch: Path) -> Clone | None:
    """Return the clone of a commit's submodule; None if it was never initialized, or is not now."""
    if (clone.top / path / ".git").exists():
        return Clone(clone.top / path)
    if clone.entries().get(path, ("",))[0] == SUBMODULE:
        return None
    # It has been moved or removed since, and git keeps its clone under its name.
    for key, value in clone.config("--blob", f"{commit}:.gitmodules", "--get-regexp", r"^submodule\..*\.path$"):
        name = key.removeprefix("submodule.").removesuffix(".path")
        kept = clone.top / clone.answer("rev-parse", "--git-path", f"modules/{name}")
        if value == path and ".." not in Path(name).parts and (kept / "HEAD").is_file():
            (empty := scratch / "empty").mkdir(exist_ok=True)
            return Clone(empty).having(GIT_DIR=kept.resolve(), GIT_WORK_TREE=empty)
    return None
