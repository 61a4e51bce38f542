"""Tell a mistyped command from a fault of the branch. Only the former leaves the last verdict in place."""

from dataclasses import replace
from pathlib import Path

from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.files.git.command import answer
from nomad_testkit.nightly.project import Project, read_project
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.review.merge_base import MergeBase
from nomad_testkit.settings import STARTS


def refuse_unusable(project: Project) -> None:
    """Raise UsageError if the settings name another start, or a configuration that cannot be loaded."""
    settings = project.settings
    for name, source in settings.sources.items():
        if name.partition(" ")[0] in STARTS:
            raise UsageError(f"{source}: a review starts from its base; leave it out, or choose another with --base")
    if settings.example:
        chosen_example(settings, "")


def is_mistyped(request: Request, base: MergeBase) -> bool:
    """Return whether the options of a refused command are at fault.

    They are if the repository is usable without them, and they name no file that the branch has changed or deleted.
    """
    words = [option.rpartition("=")[2] for option in request.session_options()]
    paths = [word for word in words if word and not word.startswith("-")]
    if any(answer(Path.cwd(), "diff", "--name-only", base.commit, "--", path) for path in paths):
        return False
    try:
        refuse_unusable(read_project(replace(request, name=None, settings={}, pytest_options=())))
    except TestkitError:
        return False
    return True
