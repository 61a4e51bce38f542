"""The group that every command belongs to, and what commands share."""

import json
import os
import re
import shutil
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import click

from nomad_testkit.cli.purposes import write_commands
from nomad_testkit.cli.usage import Command, unknown_command
from nomad_testkit.errors import NEEDS_ROOT, TestkitError, UsageError
from nomad_testkit.interrupts import termination_raises
from nomad_testkit.redaction import redact
lazy from nomad_testkit.deployment.log_progress import logs_shown
lazy from nomad_testkit.deployment.progress import LiveProgress, live_progress

FAILED, WRONG_USAGE, INTERRUPTED, UNREAD = 1, 2, 130, 141
EXIT_CODES = """\b
Exit codes:
  0    success
  1    a deployment, check or job failed, or a requirement is missing
  2    usage error: an unknown option or name, or an invalid setting or infrastructure
  130  interrupted by Ctrl-C, SIGTERM or a closed terminal; a deployment in progress is destroyed
  141  broken pipe, as after `| head`; a deployment in progress is completed first
ssh and exec return their command's exit code, or 255 if the connection fails."""


class _WrongUsage(click.ClickException):
    exit_code = WRONG_USAGE


def with_own_options(text: str) -> str:
    """Replace the names of pytest's options and ini keys by those of the command line.

    >>> with_own_options("--nomad-aws-account, nomad_aws_max_time")
    '--aws-account, --aws-max-time'
    """
    key_without_file = r"\bnomad_aws_\w+\b(?! in \S+\.(?:ini|toml|cfg)\b)"
    text = re.sub(key_without_file, lambda key: f"--{key[0].replace('_', '-')}", text)
    return re.sub(
        r"--nomad-(?=(?:aws-|(?:ami|(?:from-)?infrastructure|region|target|var|allow-outside|provider-version)\b))",
        "--",
        text,
    )


def _shown(error: BaseException, text: str = "") -> str:
    return redact(with_own_options("\n".join([text or str(error), *getattr(error, "__notes__", ())])))


class CommandGroup(click.Group):
    """Shows a TestkitError as a message without a traceback, and suggests the nearest command for an unknown one."""

    command_class = Command
    group_class = type  # groups in this group are of the same class

    def invoke(self, ctx: click.Context) -> Any:
        try:
            with termination_raises():
                return super().invoke(ctx)
        except TestkitError as error:
            kind = _WrongUsage if isinstance(error, UsageError) else click.ClickException
            raise kind(_shown(error)) from error
        except PermissionError as error:
            if os.geteuid() == 0:
                raise
            # Any file that a command reads may be root's, since an earlier command ran under sudo.
            what = f"cannot use {error.filename}" if error.filename else "this user is refused"
            raise click.ClickException(redact(f"{what} ({error.strerror or error}): {NEEDS_ROOT}")) from error
        except KeyboardInterrupt as error:
            say(_shown(error, "interrupted"))
            raise click.exceptions.Exit(INTERRUPTED) from error
        except BrokenPipeError as error:
            raise click.exceptions.Exit(UNREAD) from error

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        if not ctx.resilient_parsing and self.get_command(ctx, name) is None and name[:1].isalnum():
            ctx.fail(unknown_command(ctx, self, name))
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if self is main:
            write_commands(self, formatter)
        else:
            super().format_commands(ctx, formatter)


@click.group(
    cls=CommandGroup,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 120},
    epilog=EXIT_CODES,
)
@click.version_option(package_name="nomad-testkit")
def main() -> None:
    """Test the AMI, the Terraform and the jobs of a Nomad cluster, on this machine or on AWS.

    \b
    nomad-testkit init       write the settings and a CI workflow for this repository
    nomad-testkit nightly    build the AMI, test its cluster, and rehearse the rollout
    pytest -m colocated      test a bundled cluster; the package is also a pytest plugin
    """


def say(line: str) -> None:
    """Print a message to standard error; scripts read standard output. Nobody has to read it."""
    with suppress(BrokenPipeError):
        click.echo(line, err=True)


@contextmanager
def progress() -> Iterator[LiveProgress]:
    """Show progress on standard error: a live area on a terminal, else lines; steps and long waits as in pytest."""
    with live_progress(sys.stderr) as shown, logs_shown(shown):
        yield shown


@contextmanager
def plain_progress() -> Iterator[LiveProgress]:
    """Show progress as `say` does, and between its lines the steps and long waits."""
    shown = LiveProgress(say, lambda: None, prefix="")
    with logs_shown(shown):
        yield shown


def say_json(value: object) -> None:
    """Print a value as JSON."""
    click.echo(json.dumps(value, indent=2))


def answer(facts: object, text: str, *, as_json: bool) -> None:
    """Print what a command has found: its facts as JSON, or else the text."""
    if as_json:
        say_json(facts)
    else:
        click.echo(text)


def fail_if(has_failed: bool) -> None:
    """Exit with the code for a failure that the command has already printed."""
    if has_failed:
        raise click.exceptions.Exit(FAILED)


def columns(rows: Sequence[Sequence[str]], *, indent: str = "") -> str:
    """Align rows of text in columns.

    >>> print(columns([["HOST", "STATE"], ["servers-0", "running"]]))
    HOST       STATE
    servers-0  running
    """
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ("  ".join(text.ljust(width) for text, width in zip(row, widths, strict=True)).rstrip() for row in rows)
    return "\n".join(indent + line for line in lines)


def visible_width(text: int) -> int:
    """Return how many characters of a line that long to show: on a terminal, no more than its width."""
    return min(text, shutil.get_terminal_size().columns) if sys.stdout.isatty() else text


def fit_columns(rows: Sequence[Sequence[str]], *, indent: str = "") -> str:
    """Align rows in columns, without the last ones if the terminal is too narrow for them."""
    widths = [max(map(len, column)) + 2 for column in zip(*rows, strict=True)]
    free = visible_width(sum(widths) - 2 + len(indent)) + 2 - len(indent)
    fit = [count for count in range(1, len(widths) + 1) if sum(widths[:count]) <= free]
    return columns([row[: max(fit, default=1)] for row in rows], indent=indent)


def completing(names: Callable[[], Iterable[str]]) -> Callable[[click.Context, click.Parameter, str], list[str]]:
    """Return a function for `shell_complete` that completes one of these names."""

    def complete(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
        try:
            return [name for name in names() if name.startswith(incomplete)]
        except TestkitError, OSError:  # the command reports it
            return []

    return complete


json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
