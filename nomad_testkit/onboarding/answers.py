"""Apply the remedies that hold no decision to the settings that a first `init` has just written."""

import shlex
from collections.abc import Callable, Sequence
from pathlib import Path

from nomad_testkit.onboarding.new_files import NewFiles
from nomad_testkit.onboarding.obstacles.review import Answer, Review
from nomad_testkit.onboarding.repository.files import ini_path
from nomad_testkit.onboarding.repository.settings import RepositorySettings

_MOST_ROUNDS = 8


def with_answers(found: RepositorySettings, ini: Path, files: NewFiles, check: Callable[[], Review]) -> Review:
    """Check until no new answer appears, and return the last check. Raise TestkitError."""
    given: list[Answer] = []
    review = check()
    for _ in range(_MOST_ROUNDS):
        answers = [remedy.answer for one in review.obstacles for remedy in one.remedies if remedy.answer]
        if not (new := [one for one in answers if one not in given and _may_write(one, files.paths)]):
            break
        for answer in new:
            _apply(answer, found, files)
        files.write(ini, found.text())
        given += new
        review = check()
    return review


def _may_write(answer: Answer, written: Sequence[Path]) -> bool:
    """`init` changes no file that was there before."""
    return answer.file is None or answer.file in written or not (answer.file.exists() or answer.file.parent.exists())


def _apply(answer: Answer, found: RepositorySettings, files: NewFiles) -> None:
    if answer.file:
        earlier = f"{answer.file.read_text()}\n" if answer.file in files.paths else ""
        files.write(answer.file, f"{earlier}{answer.text}\n")
        found.notes.append(f"wrote {ini_path(answer.file, found.root)}, since {answer.reason}")
    for value in answer.values:
        if answer.line:
            found.extend_line(*answer.line, shlex.quote(f"{answer.key.removeprefix('nomad_')}={value}"))
        else:
            found.set_value(answer.key, value, f"Since {answer.reason}.")
        found.notes.append(f"wrote the setting {answer.key} = {value}, since {answer.reason}")
