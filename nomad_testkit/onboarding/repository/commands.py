"""The commands and scripts that a Packer build runs."""

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from nomad_testkit.amis.packer.outline import Build
from nomad_testkit.onboarding.repository.files import LARGEST, folders, text_of
from nomad_testkit.onboarding.repository.reading import ReadTemplate


def commands_of(read: ReadTemplate, build: Build) -> Iterator[str | None]:
    """Yield the commands and scripts that a build runs, and None for each that cannot be read.

    An uploaded file counts once a command names it: a template may upload its whole repository.
    """
    run: list[str | None] = []
    uploads: list[Path] = []
    for step, block in read.steps(build):
        if step.type == "shell-local":
            continue
        inline = block.value("inline")
        if not isinstance(inline, list):
            inline = [inline] if inline else []
        for item in inline:
            run += [text or str(item) for text in read.texts(item)]
        for key in ("script", "scripts", "playbook_file", "playbook_files"):
            for text in read.texts(block.value(key)):
                run.append(script_text(read.cwd / text) if text else None)
                if text and key.startswith("playbook"):
                    run += [script_text(file) for file in files_in((read.cwd / text).parent) if "tasks" in file.parts]
        for text in filter(None, (*read.texts(block.value("source")), *read.texts(block.value("sources")))):
            uploads += files_in(read.cwd / text)
            if (read.cwd / text).name not in (renamed := str(block.value("destination"))) and renamed[-1] != "/":
                # It is run under its new name.
                is_run = any(Path(renamed).name in one.text("inline") for _, one in read.steps(build))
                if is_run and os.path.isfile(read.cwd / text):  # noqa: PTH113
                    run.append(script_text(read.cwd / text))
    while run:
        yield (text := run.pop())
        words = set(re.findall(r"[\w.-]+", text or ""))
        run += [script_text(file) or "" for file in uploads if file.name in words]
        uploads = [file for file in uploads if file.name not in words]


def files_in(path: Path) -> list[Path]:
    """List the files below a directory, or the path itself if it is none."""
    if not os.path.isdir(path):  # noqa: PTH112 - it never raises
        return [path]
    return [folder / name for folder in folders(path) for name in next(os.walk(folder), ("", [], []))[2]]


def script_text(file: Path) -> str | None:
    """Return the text of a file; None if it is too large or cannot be read."""
    with suppress(OSError):
        return text_of(file) if file.stat().st_size <= LARGEST else None
    return None


def without_comments(texts: Iterable[str | None]) -> str:
    """Join scripts, with each command on one line."""
    return re.sub(r"(?m)(^|\s)(#|// ).*$", "", "\n".join(filter(None, texts))).replace("\\\n", " ")
