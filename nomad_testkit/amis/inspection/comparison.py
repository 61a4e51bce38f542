"""Compare two images through an instance of each."""

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from nomad_testkit.amis.inspection import contents, disk
from nomad_testkit.amis.inspection.changed_lines import Mask, changed_lines, mask_for, with_published
from nomad_testkit.amis.inspection.contents import File
from nomad_testkit.amis.inspection.difference import AmiDiff, FileChange, changes
from nomad_testkit.amis.inspection.safe_config import UnparsableError
from nomad_testkit.cluster.host import Host
from nomad_testkit.redaction import HIDDEN, redact, safe_values

LARGEST = 65536
"""The size in bytes of the largest file whose lines are compared."""
_SMALL_TREE = 5
"""The most entries of an added or removed directory that are listed right after it."""
_PLACES = ("/etc/", "/opt/", "/usr/local/", "/usr/bin/", "/usr/sbin/", "/usr/libexec/", "/root/", "/home/", "/srv/")
"""Where a change most likely matters, in the order of the output."""
_PASSWORD_DATE = re.compile(r"(?m)^([^:]*:[^:]*):\d*:")
"""In /etc/shadow: the day on which the build or the boot created a user."""


@dataclass(frozen=True, slots=True)
class Booted:
    """An instance of an image without user data, and its launch time in seconds since 1970."""

    ami: str
    host: Host
    launched: float


def compare(old: Booted, new: Booted) -> AmiDiff:
    """Return what differs between two images, without what their boots have written. Raise HostError."""
    hosts = (old.host, new.host)
    for host in hosts:
        host.survey()
    packages = [contents.packages(host) for host in hosts]
    unlisted = [one.ami for one, found in zip((old, new), packages, strict=True) if not found]
    changed = () if unlisted else changes(*packages)
    files, gaps = _files(old, new, [one.name for one in changed])
    return AmiDiff(
        old.ami,
        new.ami,
        agents=changes(*map(contents.agent_versions, hosts)),
        packages=changed,
        units=changes(*map(contents.units, hosts)),
        files=tuple(files),
        not_compared=(
            *(f"packages, since {ami} has none of dpkg or rpm" for ami in dict.fromkeys(unlisted)),
            *(redact(f"{why} ({len(paths)}): {', '.join(paths)}") for why, paths in gaps.items() if paths),
            *disk.NEVER_COMPARED,
        ),
        packages_compared=not unlisted,
    )


def _both[T](read: Callable[[Booted], T], old: Booted, new: Booted) -> tuple[T, T]:
    pool = ThreadPoolExecutor(1)
    try:
        first, second = pool.submit(read, old), read(new)
        return first.result(), second
    finally:
        pool.shutdown(wait=False)  # after Ctrl-C, the command exits with its instance


def _files(old: Booted, new: Booted, packages: Sequence[str]) -> tuple[list[FileChange], dict[str, list[str]]]:
    """Return the changed files, and the paths that were not compared, by reason. `packages` are the changed ones."""
    # Both are searched in the same places, or a file would seem new because only one unit names it.
    of_agents = list(dict.fromkeys([*contents.agent_paths(old.host), *contents.agent_paths(new.host)]))
    state = ["/var", *(agent.data_dir for one in (old, new) for agent in one.host.known_agents.values())]
    disks = _both(lambda one: disk.listing(one.host, one.launched, of_agents), old, new)
    before, after = (one.files for one in disks)
    everything = {*before, *after}
    unknown = {path for path in everything if is_unknown(path, before.get(path), after.get(path), of_agents, state)}

    def ordered(paths: Iterable[str]) -> list[str]:
        return sorted(paths, key=lambda path: (not contents.is_below(path, of_agents), _place(path), path))

    alike = ordered(path for path in everything - unknown if _needs_digest(before.get(path), after.get(path)))
    digests = _both(lambda one: disk.digests(one.host, alike), old, new)
    unread = {path for path in alike if not all(path in found for found in digests)}
    for files, found in zip((before, after), digests, strict=True):
        files.update({path: replace(files[path], digest=found[path]) for path in alike if path not in unread})

    paths = ordered(path for path in everything - unknown if before.get(path) != after.get(path))
    packaged = set().union(*_both(lambda one: contents.package_files(one.host, packages), old, new))
    below = Counter(parent for path in paths for parent in _parents(path) if (parent in before) != (parent in after))

    def is_explained(path: str) -> bool:
        """Return whether the line of a package or of a large directory stands for a file."""
        if contents.is_below(path, of_agents):
            return False
        in_tree = any(below[parent] > _SMALL_TREE for parent in _parents(path))
        return in_tree or (path in packaged and not path.startswith("/etc/"))

    paths.sort(key=is_explained)
    return list(_changes(paths, (old.host, before), (new.host, after), of_agents)), {
        "written at boot, and absent from the new AMI": ordered(unknown - after.keys()),
        "written at boot, and absent from the old AMI": ordered(unknown - before.keys()),
        "files that could not be read in time": ordered(unread),
        "mounts that are not local disks": sorted({path for one in disks for path in one.other_mounts}),
        "written at boot": ordered(unknown & before.keys() & after.keys()),
    }


def is_unknown(path: str, old: File | None, new: File | None, of_agents: Sequence[str], state: Sequence[str]) -> bool:
    """Return whether a boot has written a file, so that the image's version is unknown.

    A boot writes to many of the image's directories, but creates its own only below the paths in `state`.
    """
    present = [file for file in (old, new) if file]
    if not any(file.from_boot for file in present):
        return False
    if any(file.kind == "directory" for file in present):
        roots = tuple(f"{root.rstrip('/')}/" for root in state if root)
        return len(present) == 1 and path.startswith(roots) and path not in state
    return not contents.is_amended(path, of_agents)


def _needs_digest(old: File | None, new: File | None) -> bool:
    """Return whether only their content tells two files apart. Those of a common base image are not read."""
    if not (old and new and old.kind == new.kind == "file" and old.size == new.size > 0):
        return False
    return not old.stamp or old.stamp != new.stamp


def _place(path: str) -> int:
    return next((rank for rank, place in enumerate(_PLACES) if path.startswith(place)), len(_PLACES))


def _parents(path: str) -> Iterator[str]:
    while path := path.rpartition("/")[0]:
        yield path


def _changes(
    paths: Sequence[str], old: tuple[Host, dict[str, File]], new: tuple[Host, dict[str, File]], of_agents: Sequence[str]
) -> Iterator[FileChange]:
    (_, before), (_, after) = old, new
    for files in (before, after):
        closed = {path for path, file in files.items() if file.kind == "directory" and not int(file.mode, 8) & 0o001}
        enclosed = [path for path in paths if path in files and not closed.isdisjoint(_parents(path))]
        files.update({path: replace(files[path], enclosed=True) for path in enclosed})
    # Any other content stays on its host.
    wanted = [
        path
        for path in paths
        if contents.is_amended(path, of_agents) or _mask(path, before.get(path), after.get(path), path in of_agents)
    ]
    old_texts, new_texts = _texts(*old, wanted), _texts(*new, wanted)
    for path in paths:
        versions = (before.get(path), after.get(path))
        is_agents = path in of_agents
        if change := file_change(path, *versions, old_texts.get(path), new_texts.get(path), is_agents=is_agents):
            yield change


def _mask(path: str, old: File | None, new: File | None, is_agents: bool) -> Mask | None:
    return mask_for(path, is_agents=is_agents, private=_is_private(old, new))


def _is_private(old: File | None, new: File | None) -> bool:
    return any(file.enclosed or not int(file.mode, 8) & 0o004 for file in (old, new) if file)


def _texts(host: Host, files: Mapping[str, File], paths: Sequence[str]) -> dict[str, str]:
    """Read the small text files among some paths, without what is particular to this instance."""
    small = [path for path in paths if path in files and files[path].kind == "file" and files[path].size <= LARGEST]
    texts, identity = contents.texts(host, small), contents.identity(host)
    own = re.compile(rf"\b({'|'.join(map(re.escape, identity))})\b")
    for path, text in texts.items():
        if path == "/etc/shadow":
            texts[path] = _PASSWORD_DATE.sub(r"\1::", text)
        elif files[path].from_boot:
            texts[path] = own.sub(lambda found: identity[found[0]], text)
    return texts


def file_change(
    path: str,
    old: File | None,
    new: File | None,
    old_text: str | None,
    new_text: str | None,
    *,
    is_agents: bool,
    published: Collection[str] = (),
) -> FileChange | None:
    """Describe how a file differs, if it does. A text is None if the file is absent or was not read as text.

    `published` are the lines that the diff of the team's repository has too.
    """
    present = [file for file in (old, new) if file]
    details = _attributes(old, new)
    versions = [(file, text) for file, text in ((old, old_text), (new, new_text)) if file and file.kind == "file"]
    is_read = all(text is not None for _, text in versions)
    if is_read and any(file.from_boot for file in present):
        same = (old_text or "") == (new_text or "")
    else:
        found = {(file.size, file.digest) for file, _ in versions}
        same = len(found) == 1 if len(versions) == 2 else not any(size for size, _ in found)
    lines: list[str] = []
    if not same:
        hidden = "content changed, hidden" if len(versions) == 2 else "content hidden"
        mask = _mask(path, old, new, is_agents)
        is_script = all(text and text.startswith("#!") for _, text in versions)
        if is_script or not _is_private(old, new):
            mask = with_published(mask, published, old_text or "", new_text or "")
        if is_read and mask:
            masked = []
            for which, text in (("old", old_text), ("new", new_text)):
                try:
                    masked.append(mask(text or ""))
                except UnparsableError as line:
                    details.append(f"the {which} one cannot be parsed at line {line}")
            lines = changed_lines(*masked) if len(masked) == 2 else []
            details += [hidden] if len(masked) < 2 else [] if lines else ["comments or white space"]
        elif any(file.size > LARGEST for file in present):
            details.append(f"binary or large, {' -> '.join(str(file.size) for file, _ in versions)} bytes")
        else:
            details.append(hidden)
    if old and new and not (details or lines):
        return None
    change = "changed" if old and new else "added" if new else "removed"
    return FileChange(redact(path), change, tuple(details), tuple(lines))


def _attributes(old: File | None, new: File | None) -> list[str]:
    if not (old and new):
        (file,) = filter(None, (old, new))
        return [f"link to {_target(file)}"] if file.link else [] if file.kind == "file" else [file.kind]
    facts = {"type": (old.kind, new.kind), "mode": (old.mode, new.mode), "owner": (old.owner, new.owner)}
    details = [f"{name} {was} -> {now}" for name, (was, now) in facts.items() if was != now]
    if old.link != new.link:
        details.append(f"link {_target(old)} -> {_target(new)}")
    return details


def _target(file: File) -> str:
    """Return a link's target if it is a path: one that leads nowhere can be any text."""
    if not file.dangling:
        return redact(file.link) or "none"
    is_path = file.link.startswith((*_PLACES, "/usr/", "/var/", "/run/", "../"))
    return f"{redact(safe_values.value(file.link)) if is_path else HIDDEN}, which is missing"
