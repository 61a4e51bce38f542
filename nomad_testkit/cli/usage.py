"""Error messages for a wrong command line, each with the way to the right one."""

import difflib
import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import click

from nomad_testkit.errors import SettingsError, near_miss
from nomad_testkit.redaction import redact
from nomad_testkit.settings import values
from nomad_testkit.settings.ini_files import KEYS, WAIVERS, IniFiles

HELP_ALL = "--help-all"
_SYNONYMS = {
    "down": ("destroy", "delete", "remove", "rm", "stop", "teardown", "disconnect"),
    "up": ("apply", "deploy", "create", "start", "launch"),
    "nightly": ("test", "night"),
    "check": ("test", "verify", "health"),
    "status": ("list", "ls", "ps"),
    "sweep": ("clean", "cleanup", "prune"),
    "doctor": ("install", "setup"),
    "cp": ("scp", "copy"),
    "list": ("ls",),
    "delete": ("destroy", "remove", "rm"),
    "stop": ("destroy", "delete", "down"),
    "diff": ("compare",),
}
"""For a command, what other tools call it."""
_AMI_ID = (
    "the id of an AMI. `nomad-testkit ami list` lists those on this machine; a night's night.json has the last good "
    "one as from_ami, and tonight's as ami"
)
_ARGUMENTS = {
    "OLD": _AMI_ID,
    "NEW": _AMI_ID,
    "HOST": "the name of a host; `nomad-testkit status` lists them",
    "INFRASTRUCTURE": "the directory of your Terraform configuration, or a name that `nomad-testkit examples` lists",
}
_RECOGNIZABLE = {"--ami": values.AMI, "--region": values.REGION, "--target": KEYS["nomad_target"].parse}
"""The options whose values cannot be mistaken for another option's."""
_TYPO = 0.8
"""The similarity from which an option counts as mistyped. At click's 0.6, --jobs is a mistyped --json."""


class Command(click.Command):
    """A command that explains a wrong option or argument."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse as click does, with other messages."""
        words = list(args)  # the parser empties the list
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            typed = _as_typed(error.option_name, words)
            message = f"{ctx.command_path} has no option {typed}; {_instead_of(ctx, typed)}"
        except click.MissingParameter as error:
            if not isinstance(error.param, click.Argument):
                raise
            message = f"{error.format_message()} {_about_argument(ctx, error.param)}"
        except click.BadParameter, click.BadOptionUsage, click.BadArgumentUsage:
            raise
        except click.UsageError as error:  # click has no class for an extra argument
            _, extra, _ = self.make_parser(ctx).parse_args(words)
            if not extra:
                raise
            message = f"{error.format_message()}; {_place_of(ctx, extra[0])}"
        raise click.UsageError(redact(message), ctx)


def unknown_command(ctx: click.Context, group: click.Group, name: str) -> str:
    """Return the error for a command that a group does not have."""
    root = ctx.find_root()
    prefix = f"{ctx.command_path} ".removeprefix(f"{root.command_path} ")
    synonyms = [prefix + command for command in group.commands if name in _SYNONYMS.get(command, ())]
    elsewhere = [path for path, _ in _commands(root.command) if path.split()[-1] == name]
    if name in ("help", "version"):
        hint = f"did you mean --{name}?"
    elif meant := synonyms or elsewhere:
        hint = f"did you mean {' or '.join(f'`{root.command_path} {path}`' for path in meant)}?"
    else:
        hint = near_miss(name, group.commands)
    return f"there is no command {name!r} in {ctx.command_path}; {hint}"


def _commands(command: click.Command, path: str = "") -> Iterator[tuple[str, click.Command]]:
    """Yield every command below a group with its path, such as ``ami build``."""
    if isinstance(command, click.Group):
        for name in sorted(command.commands):
            yield from _commands(command.commands[name], f"{path} {name}".strip())
    else:
        yield path, command


def _options(command: click.Command) -> dict[str, click.Option]:
    """Return the options that the help lists, by each of their names."""
    listed = [one for one in command.params if isinstance(one, click.Option) and not one.hidden]
    return {name: option for option in listed for name in option.opts}


def _full_help(ctx: click.Context) -> str:
    """Return the command line that lists all options of the current command."""
    option = HELP_ALL if HELP_ALL in _options(ctx.command) else "--help"
    return f"{ctx.command_path} {option}"


def _as_typed(option: str, words: Sequence[str]) -> str:
    """Return an unknown option in full: click reads Terraform's -var-file as -v and more letters."""
    if option.startswith("--"):
        return option
    names = [word.partition("=")[0] for word in words if word.startswith("-") and not word.startswith("--")]
    if option in names:
        return option
    return next((name for name in names if option[1:] in name), option)


def _instead_of(ctx: click.Context, typed: str) -> str:
    """Return what to write in place of an unknown option; the surest advice comes first."""
    own = [*_options(ctx.command), "--help"]
    # Terraform and Packer have one dash, pytest has a prefix, and ini keys have underscores.
    word = typed.lstrip("-").replace("_", "-")
    if f"--{word}" in own:
        return f"did you mean --{word}?"
    word = word.removeprefix("nomad-")
    key = "nomad_" + word.replace("-", "_")
    if key in KEYS:  # it may be a second name
        word = KEYS[key].word.replace("_", "-")
    option = f"--{word}"
    if option in own:
        return f"did you mean {option}?"

    arguments = [one for one in ctx.command.params if isinstance(one, click.Argument)]
    for argument in arguments:
        if word.upper() == _name_of(argument):
            return f"give {_name_of(argument)} as an argument, without {typed}"
    if "waive" in word:
        return f"waivers are reviewed with the code, so set {WAIVERS} in the ini file"

    advice = []
    owners = [f"`{path}`" for path, command in _commands(ctx.find_root().command) if option in _options(command)]
    # The option of another command is no typo, but this command may have it under a longer name.
    similar = [one for one in own if len(word) > 2 and f"-{word}-" in f"{one}-"]
    if not owners:
        similar = difflib.get_close_matches(option, own, n=1, cutoff=_TYPO) or similar
    if similar:
        return f"did you mean {' or '.join(similar[:3])}?"
    if key in KEYS:
        owners.append(f"pytest (as {KEYS[key].option})")
    if owners:
        advice.append(f"it is an option of {', '.join(owners[:6])}")
    elif any(argument.name == "pytest_options" for argument in arguments):
        advice.append(f"pytest's options go after --, as in `{ctx.command_path} -- {typed}`")
    advice.append(f"`{_full_help(ctx)}` lists the options")
    return "; ".join(advice)


def _name_of(argument: click.Argument) -> str:
    return argument.human_readable_name.strip("[].")


def _about_argument(ctx: click.Context, argument: click.Argument) -> str:
    """Say what a missing argument is."""
    name = _name_of(argument)
    if name not in _ARGUMENTS:
        # The first paragraph of a command's help says what it does with its arguments.
        return " ".join((ctx.command.help or "").split("\n\n")[0].split())
    text = f"It is {_ARGUMENTS[name]}."
    if name == "INFRASTRUCTURE" and (named := _infrastructure_here()):
        text += f" For this repository, run `{ctx.command_path} {shlex.quote(named)}`."
    return text


def _infrastructure_here() -> str | None:
    """Return the infrastructure that the ini files name, as seen from the current directory."""
    with suppress(SettingsError, OSError):
        named, file = IniFiles.find(Path.cwd()).get("nomad_infrastructure")
        if named:
            folder = file.parent / named[0]
            return os.path.relpath(folder) if folder.is_dir() else named[0]
    return None


def _place_of(ctx: click.Context, value: str) -> str:
    """Suggest the options that an extra argument may be the value of."""
    options = _options(ctx.command)
    fitting = [name for name, option in options.items() if _fits(ctx, option, value)]
    takes_arguments = any(isinstance(one, click.Argument) for one in ctx.command.params)
    if not fitting and not takes_arguments and "--name" in options:
        fitting = ["--name"]
    if not fitting:
        return f"`{_full_help(ctx)}` lists the arguments and options"
    return f"did you mean {' or '.join(f'{name} {shlex.quote(value)}' for name in fitting)}?"


def _fits(ctx: click.Context, option: click.Option, value: str) -> bool:
    """Return whether a value is evidently one for this option."""
    name = option.opts[0]
    try:
        if name in _RECOGNIZABLE:
            _RECOGNIZABLE[name](value)
        elif name == "--var":
            values.VARIABLE(value)
        elif isinstance(option.type, click.Choice) or (isinstance(option.type, click.Path) and option.type.exists):
            option.type.convert(value, option, ctx)
        else:
            return False
    except ValueError, click.BadParameter:
        return False
    return True
