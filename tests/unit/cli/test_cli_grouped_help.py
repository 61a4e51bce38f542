"""--help fits one screen, and every other option can still be found."""

import re

import click
import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner

from nomad_testkit.cli import main
from nomad_testkit.cli.grouped_help import GroupedHelp

GROUPED = sorted({"nightly"} | {name for name, one in main.commands.items() if isinstance(one, GroupedHelp)})


def printed(command: click.Command, *words: str) -> str:
    result = CliRunner().invoke(command, words, terminal_width=78)
    assert result.exit_code == 0, result.output
    return result.output


def listed(text: str) -> list[str]:
    options = text.partition(":\n  -")[2]
    return re.findall(r"(?m)^  (?:-\w, )?(--[\w-]+)", f"  -{options}")


@pytest.mark.parametrize("name", GROUPED)
def test_the_help_fits_one_screen(name: str) -> None:
    text = printed(main, name, "--help")
    assert len(text.splitlines()) <= 45
    assert {"--infrastructure", "--template", "--verbose", "--help-all"} <= set(listed(text))


@pytest.mark.parametrize("name", GROUPED)
def test_every_option_is_in_the_full_help_once_and_is_completed(name: str) -> None:
    options = [one for one in main.commands[name].params if isinstance(one, click.Option) and not one.hidden]
    names = sorted(["--help", *(max(one.opts, key=len) for one in options)])
    assert sorted(listed(printed(main, name, "--servers", "wrong", "--help-all"))) == names
    completions = ShellComplete(main, {}, "nomad-testkit", "").get_completions([name], "--")
    assert sorted(one.value for one in completions) == names


def test_an_option_of_no_group_is_in_the_full_help() -> None:
    command = GroupedHelp("review", params=[click.Option(["--brand-new"]), click.Option(["--base"])])
    command.params.append(click.Argument(["words"], nargs=-1))
    assert listed(printed(command, "--help")) == ["--base", "--help", "--help-all"]
    assert printed(command, "--help-all").partition("Other options:")[2].split() == ["--brand-new", "TEXT"]


@pytest.mark.parametrize(
    ("typed", "advice"), [("--fault-sed", "did you mean --fault-seed?"), ("--xyz", "nightly --help-all` lists")]
)
def test_a_wrong_option_leads_to_those_that_the_help_leaves_out(typed: str, advice: str) -> None:
    assert advice in CliRunner().invoke(main, ["nightly", typed]).output
