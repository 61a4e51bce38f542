"""Run a program on a host, without a shell that would change its arguments."""

import shlex
import sys

import click

from nomad_testkit.cli.group import main
from nomad_testkit.cli.lookup import chosen_run, complete_hosts, name_option, opened_cluster, running_host
from nomad_testkit.cli.ssh import replace_process, ssh_arguments


@main.command(
    "exec", context_settings={"allow_interspersed_args": False}, short_help="Run a command on a host, without a shell."
)
@name_option
@click.option("--sudo", is_flag=True, help="Run COMMAND as root.")
@click.option("-t", "--tty", is_flag=True, help="Allocate a terminal for COMMAND.")
@click.argument("host", shell_complete=complete_hosts)
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
def exec_(name: str | None, sudo: bool, tty: bool, host: str, command: tuple[str, ...]) -> None:
    """Run COMMAND on HOST, forward standard input to it, and return its exit code.

    \b
    nomad-testkit exec servers-0 consul kv put greeting 'hello  world'
    nomad-testkit exec --sudo clients-0 -- journalctl -u nomad

    Arguments are passed unchanged, whereas `ssh` lets a shell on the host split and expand them. HOST is a host name,
    instance id or address. Options go before HOST.
    """
    words = command[1:] if command[0] == "--" and len(command) > 1 else command
    if words[0].startswith("-"):
        raise click.UsageError(f"expected COMMAND after {host}, found {words[0]}: options come before HOST")
    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        chosen = running_host(run, cluster, host)
        arguments = ssh_arguments(chosen)
        root = ["sudo", "-n", "--"] if sudo and chosen.ssh.user != "root" else []
    terminal = ["-t"] if tty and sys.stdin.isatty() else []
    replace_process([arguments[0], *terminal, *arguments[1:], "--", shlex.join([*root, *words])])
