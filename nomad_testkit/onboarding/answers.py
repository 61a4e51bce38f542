"""Apply the remedies that hold no decision to the settings that a first `init` has just written."""

import shlex
from collections.abc import Callable, Sequence
from pathlib import Path

from nomad_testkit.errors import TestkitError, os_errors_as
from nomad_testkit.files.ownership import inherit_owner, user_folder
from nomad_testkit.onboarding.obstacles.review import Answer, Review
from nomad_testkit.onboarding.repository.files import ini_path
from nomad_testkit.onboarding.repository.settings import RepositorySettings

_MOST_ROUNDS = 8


def with_answers(found: RepositorySettings, ini: Path, written: list[Path], check: Callable[[], Review]) -> Review:
    """Check until no new answer appears, and return the last check. Add new files to `written`. Raise TestkitError."""
    given: list[Answer] = []
    review = check()
    for _ in range(_MOST_ROUNDS):
        answers = [remedy.answer for one in review.obstacles for remedy in one.remedies if remedy.answer]
        if not (new := [one for one in answers if one not in given and _may_write(one, written)]):
            break
        with os_errors_as(TestkitError, f"{ini} cannot be completed"):
            for answer in new:
                _apply(answer, found, written)
            ini.write_text(found.text())
        given += new
        review = check()
    return review


def _may_write(answer: Answer, written: Sequence[Path]) -> bool:
    """`init` changes no file that was there before."""
    return answer.file is None or answer.file in written or not (answer.file.exists() or answer.file.parent.exists())


def _apply(answer: Answer, found: RepositorySettings, written: list[Path]) -> None:
    if answer.file:
        user_folder(answer.file.parent)
        with answer.file.open("a") as file:
            file.write(f"{answer.text}\n" if answer.file not in written else f"\n{answer.text}\n")
        inherit_owner(answer.file)
        written += [] if answer.file in written else [answer.file]
        found.notes.append(f"wrote {ini_path(answer.file, found.root)}, since {answer.reason}")
    for value in answer.values:
        if answer.line:
            found.extend_line(*answer.line, shlex.quote(f"{answer.key.removeprefix('nomad_')}={value}"))
        else:
            found.set_value(answer.key, value, f"Since {answer.reason}.")
        found.notes.append(f"wrote the setting {answer.key} = {value}, since {answer.reason}")
