"""Copy files to and from hosts with the system's scp."""

import re

import click

from nomad_testkit.cli.group import main
from nomad_testkit.cli.lookup import chosen_run, name_option, opened_cluster, running_host
from nomad_testkit.cli.ssh import replace_process, ssh_arguments
from nomad_testkit.errors import UsageError
from nomad_testkit.ssh.keys import OPENSSH_OPTIONS
from nomad_testkit.targets.connected.shell import OpenSsh
lazy from nomad_testkit.targets.login.connection import FindingSsh

_ON_HOST = re.compile(r"(?P<host>[\w.-]+):(?P<path>.*)", re.DOTALL)


@main.command(short_help="Copy files to or from a host.")
@click.argument("paths", metavar="SOURCE... TARGET", nargs=-1, required=True)
@name_option
@click.option("-q", "--quiet", is_flag=True, help="Do not show progress.")
def cp(paths: tuple[str, ...], name: str | None, quiet: bool) -> None:
    """Copy each SOURCE, a file or directory, to TARGET. Write HOST:PATH for a path on a host.

    \b
    nomad-testkit cp servers-0:/var/log/cloud-init.log .
    nomad-testkit cp app.tar.gz clients-0:/tmp/

    HOST is a host name, instance id or address. Both SOURCE and TARGET may be on hosts. Files are copied as the run's
    SSH user; to read a file that needs root, use `nomad-testkit exec --sudo HOST cat FILE`.
    """
    if len(paths) < 2:
        raise UsageError(f"found only {paths[0]}, expected SOURCE... TARGET, such as servers-0:/etc/hosts .")
    if not any(_ON_HOST.fullmatch(path) for path in paths):
        raise UsageError(f"found no host in {' '.join(paths)}, expected a HOST:PATH, such as servers-0:/tmp/")

    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        hosts: dict[str, str] = {}
        ports = {22}
        own = [*OPENSSH_OPTIONS, "-i", str(cluster.key_path)]
        for path in paths:
            if (match := _ON_HOST.fullmatch(path)) and match["host"] not in hosts:
                host = running_host(run, cluster, match["host"])
                command = ssh_arguments(host)
                hosts[match["host"]] = command[-1]
                own = command[1:-1] if isinstance(host.ssh, OpenSsh) else own
                own = [*command[1:-1], *own] if isinstance(host.ssh, FindingSsh) else own
                ports |= {host.ssh.port}
        words = [
            f"{hosts[match['host']]}:{match['path']}" if (match := _ON_HOST.fullmatch(path)) else path for path in paths
        ]
        port = ["-P", str(max(ports - {22}))] if ports - {22} else []
        between = ["-3"] if len(hosts) > 1 else []
        arguments = ["scp", "-r", *(["-q"] if quiet else []), *between, *own, *port]
    replace_process([*arguments, "--", *words])
