"""Log in to a host, or run a command on it, with the system's ssh."""

import os
from collections.abc import Sequence
from typing import NoReturn

import click

from nomad_testkit.cli.group import main
from nomad_testkit.cli.lookup import chosen_run, complete_hosts, name_option, opened_cluster, running_host
from nomad_testkit.errors import NeedsSsh, TestkitError
from nomad_testkit.ssh.keys import OPENSSH_OPTIONS
from nomad_testkit.targets.connected.shell import OpenSsh
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.targets.login.connection import FindingSsh


@main.command(
    context_settings={"allow_interspersed_args": False}, short_help="Log in to a host, or run a command on it."
)
@name_option
@click.argument("host", shell_complete=complete_hosts)
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
def ssh(name: str | None, host: str, command: tuple[str, ...]) -> None:
    """Log in to HOST, or run COMMAND there and return its exit code.

    HOST is a name from `nomad-testkit status` (such as servers-0), an instance id or an address. As with OpenSSH, a
    shell on the host interprets COMMAND; use `nomad-testkit exec` to pass arguments unchanged. Options go before HOST.
    """
    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        arguments = ssh_arguments(running_host(run, cluster, host))
    replace_process([*arguments, *command])


def ssh_arguments(host: Host) -> list[str]:
    """Return the ssh command that logs in to a host. Raises NeedsSsh if this machine has no access."""
    if isinstance(host.ssh, FindingSsh):
        return ["ssh", *host.ssh.openssh_arguments()]
    if isinstance(host.ssh, OpenSsh):
        return ["ssh", *host.ssh.arguments, host.instance_id]
    if not host.has_ssh:
        raise NeedsSsh(str(host))
    port = [] if host.ssh.port == 22 else ["-p", str(host.ssh.port)]
    return ["ssh", *OPENSSH_OPTIONS, "-i", str(host.ssh.key_path), *port, f"{host.ssh.user}@{host.address}"]


def replace_process(arguments: Sequence[str]) -> NoReturn:
    """Replace this process by another program. Raises TestkitError if the program cannot start."""
    try:
        os.execvp(arguments[0], list(arguments))  # noqa: S606 (the point of it)
    except OSError as error:
        raise TestkitError(
            f"{arguments[0]} cannot start: {error.strerror}; try `apt-get install openssh-client`"
        ) from error
