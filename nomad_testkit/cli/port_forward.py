"""Forward ports of this machine to a host, or to what the host can reach."""

import re
from typing import Any

import click

from nomad_testkit.cli.group import main, say
from nomad_testkit.cli.lookup import chosen_run, complete_hosts, name_option, opened_cluster, running_host
from nomad_testkit.cli.ssh import replace_process, ssh_arguments


class _Forward(click.ParamType):  # type: ignore[type-arg]
    """Reads PORT, LOCAL:PORT or LOCAL:ADDRESS:PORT into a port here, and the address and port to connect it to."""

    name = "port"
    _SHAPE = re.compile(r"(?:(?P<local>\d+):)?(?:(?P<address>[\w.-]+):)?(?P<remote>\d+)", re.ASCII)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> tuple[int, str, int]:
        match = self._SHAPE.fullmatch(str(value))
        ports = [int(port) for port in (match["local"] or match["remote"], match["remote"])] if match else []
        if match is None or not all(0 < port < 65536 for port in ports):
            self.fail(
                f"found {value!r}, expected PORT, LOCAL:PORT or LOCAL:ADDRESS:PORT, such as 8080:4646", param, ctx
            )
        return ports[0], match["address"] or "localhost", ports[1]


@main.command("port-forward", short_help="Forward local ports to a host.")
@click.argument("host", shell_complete=complete_hosts)
@click.argument("ports", metavar="[LOCAL:]PORT...", nargs=-1, required=True, type=_Forward())
@name_option
def port_forward(host: str, ports: tuple[tuple[int, str, int], ...], name: str | None) -> None:
    """Forward 127.0.0.1:LOCAL to PORT on HOST until Ctrl-C.

    \b
    nomad-testkit port-forward servers-0 4646 8080:8500
    nomad-testkit port-forward clients-0 5432:172.31.0.9:5432      via clients-0

    The tunnel uses SSH, so the port needs no security group rule. HOST is a host name, instance id or address.
    """
    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        arguments = ssh_arguments(running_host(run, cluster, host))
    how = ["-N", "-o", "ExitOnForwardFailure=yes"]
    for local, address, remote in ports:
        how += ["-L", f"127.0.0.1:{local}:{address}:{remote}"]
        at = host if address == "localhost" else f"{address} via {host}"
        say(f"forwarding 127.0.0.1:{local} to port {remote} of {at}; Ctrl-C ends it")
    replace_process([arguments[0], *how, *arguments[1:]])
