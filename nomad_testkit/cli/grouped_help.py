"""The help of a command with many options: the common ones on one screen, and all of them in groups on request."""

import inspect
import re
from fnmatch import fnmatchcase
from typing import Any

import click

from nomad_testkit.cli.usage import HELP_ALL, Command

_COMMON = (
    "--base",
    "--infrastructure",
    "--template",
    "--jobs",
    "--var",
    "--var-file",
    "--suite",
    "--target",
    "--name",
    "--culprit-time",
    "--artifacts",
    "--verbose",
    "--json",
    "--help",
    HELP_ALL,
)
_GROUPS = {
    "What is tested": "--infrastructure --more-examples --suite --tests --boot --target --region",
    "Comparison and verdict": (
        "--base --name --expect-last-good --from-* --baseline --accept-losses --audit-strict --culprit-time"
    ),
    "AMIs": "--template* --builds --ami* --source*",
    "Terraform": (
        "--var* --terraform --workspace --provider-version --setup --apply-first --remote-states --allow-outside"
    ),
    "Cluster": "--servers --clients --timeout --other-hosts --credential --bootstrap-acls --consul-* --nomad-*",
    "Jobs": "--job*",
    "Faults": "--fault-* --election-timeout --heal-timeout",
    "Embedded EC2": "--users --machine-ports --*egress --cached-releases --unlimited --trust-images",
    "AWS": "--aws-* --record",
    "Output": "--artifacts --report --pause --verbose --json --help*",
}
"""The globs of each group's options. An option belongs to the first group that matches."""
_UNGROUPED = "Other options"
_OTHER_SPELLING = re.compile(r" (Environment|Ini key): \w+\.")


class GroupedHelp(Command):
    """A command whose --help has only the common options. No option is hidden, so completion offers all of them."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        help_all = click.Option(
            [HELP_ALL],
            is_flag=True,
            is_eager=True,
            expose_value=False,
            callback=self._print_all,
            help="Show all options in groups, with their environment variables, and exit.",
        )
        self.params.append(help_all)

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the first paragraph of the description, and the common options."""
        self.format_usage(ctx, formatter)
        formatter.write_paragraph()
        with formatter.indentation():
            formatter.write_text(inspect.cleandoc(self.help or "").partition("\n\n")[0])
        rows = self._rows(ctx)
        common = [rows[name] for name in _COMMON if name in rows]
        with formatter.section("Common options"):
            formatter.write_dl([(names, _OTHER_SPELLING.sub("", text)) for names, text in common])
        self.format_epilog(ctx, formatter)

    def _print_all(self, ctx: click.Context, param: click.Parameter, is_given: bool) -> None:
        if not is_given or ctx.resilient_parsing:
            return
        formatter, rows = ctx.make_formatter(), self._rows(ctx)
        self.format_usage(ctx, formatter)
        self.format_help_text(ctx, formatter)
        for title in (*_GROUPS, _UNGROUPED):
            if members := [row for name, row in rows.items() if _group_of(name) == title]:
                with formatter.section(title):
                    formatter.write_dl(members)
        self.format_epilog(ctx, formatter)
        click.echo(formatter.getvalue(), nl=False)
        ctx.exit()

    def _rows(self, ctx: click.Context) -> dict[str, tuple[str, str]]:
        """Return the two columns of each option's help, by its long name."""
        options = [one for one in self.get_params(ctx) if isinstance(one, click.Option)]
        return {max(one.opts, key=len): row for one in options if (row := one.get_help_record(ctx))}


def _group_of(option: str) -> str:
    for title, globs in _GROUPS.items():
        if any(fnmatchcase(option, glob) for glob in globs.split()):
            return title
    return _UNGROUPED
