"""The one list of a project's inputs that git does not have: for the watch, the fingerprint and `not compared`."""

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from nomad_testkit.nightly.review.reach import Reach, matches_of
from nomad_testkit.nightly.revisions.untracked import files_in

MOST_INPUTS = 5000
"""A longer list is not read to its end, and allows no reuse."""


def inputs_outside_git(
    reaches: Mapping[str, Reach], ignored: Mapping[Path, set[str]], without: Collection[Path]
) -> Iterator[Path]:
    """Yield the ignored files that some parts of a project read, and their files beyond the repository.

    `ignored` has the parts that each file affects, and `without` the paths that are no inputs. Raise OSError.
    """
    yield from sorted(file for file, parts in ignored.items() if not parts.isdisjoint(reaches))
    patterns = {path for reach in reaches.values() for path in reach.outside}
    paths = {Path(match) for pattern in patterns for match in matches_of(str(pattern))}
    for path in sorted(paths.difference(without)):
        yield from (file for file in files_in(path) if file not in without)
