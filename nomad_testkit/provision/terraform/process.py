"""Run Terraform or OpenTofu with its output in a file that is followed.

Writing to a pipe would kill the program together with this process, and lose what it was creating from the state.
"""

import contextlib
import logging
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any

from nomad_testkit.errors import TerraformError, WaitTimeout
from nomad_testkit.events import Progress
from nomad_testkit.files.orphans import terminated_if_orphaned
from nomad_testkit.files.private import owner_only
from nomad_testkit.interrupts import deferred
from nomad_testkit.provision.terraform.messages import Failure, Output
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until
from nomad_testkit.words import cut_end

logger = logging.getLogger(__name__)

GRACE_SECONDS = 120.0
"""For an interrupted program to finish its current operation and write its state."""
_FORCED_SECONDS = 10.0
_ANSWER_SECONDS = 120.0
_LAST_LINES = 25


@dataclass(frozen=True)
class Runner:
    """Runs one program in one folder, with one environment."""

    tool: Tool
    directory: Path
    environment: Mapping[str, str] = field(repr=False)
    log: Path
    """The program's output, readable by its owner only; that of a command is masked once the command has ended."""
    secrets: Sequence[str] = field(default=(), repr=False)
    failures: list[Failure] = field(default_factory=list, repr=False, compare=False)
    """Of all its commands so far, like `completed` and `errors`."""
    completed: list[str] = field(default_factory=list, repr=False, compare=False)
    errors: list[str] = field(default_factory=list, repr=False, compare=False)

    def hide(self, text: str) -> str:
        """Redact a text like the program's output."""
        return Output(self.secrets).hide(text)

    def work(self, arguments: Sequence[str], *, deadline: Deadline, progress: Progress) -> tuple[int, Output]:
        """Run a long command to its end, and return its status and output.

        At the deadline, or if this process is interrupted or killed, interrupt the command once and wait for it.
        Raise TerraformError if it does not end in time, or cannot be run.
        """
        said = Output(self.secrets)
        with open(self.log, "ab", opener=owner_only) as output, self.log.open("rb") as heard:
            start = heard.seek(0, os.SEEK_END)
            rest = b""

            def listen(report: Progress) -> None:
                nonlocal rest
                *whole, rest = (rest + heard.read()).split(b"\n")
                for line in whole:
                    if message := said.hear(line.decode(errors="replace")):
                        report(f"{self.tool.product}: {message}")

            def probe() -> Ok[int] | Pending:
                status = process.poll()
                listen(progress)
                return (
                    Pending(cut_end(said.lines[-1], 200) if said.lines else "it runs") if status is None else Ok(status)
                )

            late = False
            try:
                with self._started(arguments, output) as process:
                    try:
                        status = wait_until(f"`{self._name(arguments)}`", probe, deadline=deadline)
                    except WaitTimeout:
                        late, status = True, _interrupt(process, progress)
                    listen(progress)
            finally:
                listen(logger.debug)
                said.hear(rest.decode(errors="replace"))
                output.truncate(start)
                output.write("".join(f"{line}\n" for line in said.lines).encode(errors="replace"))
        self.failures.extend(said.failures)
        self.errors.extend(said.errors)
        self.completed.extend(said.completed)
        if late:
            raise TerraformError(
                f"`{self._name(arguments)}` did not end in time and was interrupted; its output:\n{said.own_words()}"
            )
        return status, said

    def ask(self, *arguments: str, deadline: Deadline | None = None, stdin: str = "") -> str:
        """Run a short command and return its output; the log gets none of it. Raise TerraformError if it fails."""
        seconds = max(_ANSWER_SECONDS, deadline.remaining() if deadline else 0)
        with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
            # Like a long one, since `show` and `console` start providers, which outlive a killed program.
            with self._started(arguments, output, stdin=subprocess.PIPE, stderr=errors) as process:
                try:
                    process.communicate(stdin.encode(errors="replace"), seconds)
                except subprocess.TimeoutExpired:
                    raise TerraformError(f"`{self._name(arguments)}` did not end within {seconds:.0f} s") from None
            if process.returncode:
                said = "\n".join((_text_of(errors) or _text_of(output)).strip().splitlines()[-_LAST_LINES:])
                raise TerraformError(f"`{self._name(arguments)}` ended with status {process.returncode}: {said}")
            return _text_of(output)

    @contextlib.contextmanager
    def _started(
        self, arguments: Sequence[str], output: Any, stdin: int = subprocess.DEVNULL, stderr: Any = subprocess.STDOUT
    ) -> Iterator[subprocess.Popen[bytes]]:
        try:
            process = subprocess.Popen(
                [str(self.tool.path), *arguments],
                cwd=self.directory,
                env=dict(self.environment),
                stdin=stdin,
                stdout=output,
                stderr=stderr,
                start_new_session=True,  # Ctrl-C reaches it once, from this process
            )
        except OSError as error:
            why = error.strerror or error
            raise TerraformError(f"{self.tool.path} cannot be run in {self.directory}: {why}") from error
        try:
            with terminated_if_orphaned(process.pid):  # it then writes its state
                try:
                    yield process
                except BaseException:
                    _interrupt(process, logger.info)
                    raise
        finally:
            # Processes that a provisioner started and did not wait for.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            if process.stdin is not None:  # an interrupt may come before all input is written
                process.stdin.close()

    def _name(self, arguments: Sequence[str]) -> str:
        return f"{self.tool.path.name} {arguments[0]}"


def _text_of(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read().decode(errors="replace")


def _interrupt(process: subprocess.Popen[bytes], progress: Progress) -> int:
    """Interrupt a program, interrupt it once more if it does not end, then kill it."""
    with deferred(progress):
        for number, seconds in ((signal.SIGINT, GRACE_SECONDS), (signal.SIGINT, _FORCED_SECONDS)):
            if process.poll() is not None:
                break
            # Signal the program alone: it ends its plugins, and a provisioner's command, itself.
            process.send_signal(number)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(seconds)
        if process.poll() is None:
            logger.warning("%s did not end within %.0f s after it was interrupted", process.args, GRACE_SECONDS)
            process.kill()
        return process.wait()
