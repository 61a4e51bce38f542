"""The order in which `--help` lists the commands."""

import click

PURPOSES = {
    "Test every night": ("init", "nightly", "review", "accept", "promote", "report"),
    "Start and stop a cluster": ("up", "examples", "connect", "down", "sweep"),
    "Test a cluster": ("check", "audit", "reach", "bench"),
    "Inspect a cluster": ("status", "describe", "logs", "events", "ui"),
    "Work on a cluster": ("job", "env", "ssh", "exec", "cp", "port-forward", "shell"),
    "AMIs and container images": ("ami", "image"),
    "Set up this machine and AWS": ("doctor", "config", "cloud", "iam-policy", "completion"),
}


def write_commands(group: click.Group, formatter: click.HelpFormatter) -> None:
    """Write a section of the help for each purpose."""
    listed = {name for names in PURPOSES.values() for name in names}
    others = tuple(sorted(group.commands.keys() - listed))
    width = max(map(len, group.commands))  # so that all sections have the same columns
    for purpose, names in {**PURPOSES, "Other commands": others}.items():
        rows = [(name.ljust(width), group.commands[name].get_short_help_str(formatter.width)) for name in names]
        if rows:
            with formatter.section(purpose):
                formatter.write_dl(rows)
