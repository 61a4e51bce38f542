"""Connect to a cluster that was there before."""

from collections.abc import Iterator, Mapping
from typing import Any

import click

from nomad_testkit.cli.group import answer, json_option, main
from nomad_testkit.cli.options import Whole
from nomad_testkit.cli.up import checked_name
lazy from nomad_testkit.deployment.connect import connect as connect_to
lazy from nomad_testkit.deployment.connect import connected_run


def _name(ctx: click.Context, param: click.Parameter, value: str) -> str | None:
    """Refuse a name as `up` does, unless it is that of a connected cluster, which is then found anew."""
    if connected_run(value):
        return value
    return checked_name(ctx, param, value)


@main.command(short_help="Connect to an existing cluster.")
@click.argument("name", callback=_name)
@click.option("--servers", type=Whole(min=1), metavar="N", help="Expected number of Nomad servers.")
@click.option("--clients", type=Whole(min=0), metavar="N", help="Expected number of eligible Nomad clients.")
@click.option("--ssh", is_flag=True, help="Also inspect the hosts, using your own `ssh` configuration.")
@click.option(
    "--ssh-config",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False, resolve_path=True),
    help="Like --ssh, but read this file instead of ~/.ssh/config.",
)
@click.option("--allow-faults", is_flag=True, help="Allow tests and commands to disrupt the cluster.")
@json_option
def connect(
    name: str,
    servers: int | None,
    clients: int | None,
    ssh: bool,
    ssh_config: str | None,
    allow_faults: bool,
    as_json: bool,
) -> None:
    """Discover the cluster at NOMAD_ADDR and CONSUL_HTTP_ADDR, and save the connection as NAME.

    \b
    export NOMAD_ADDR=https://nomad.example:4646 NOMAD_TOKEN=...
    nomad-testkit connect staging --servers 3 --clients 12
    nomad-testkit check

    Tokens and certificates are never stored: each command reads them from the usual environment variables of `nomad`
    and `consul`. A token is sent only to its own cluster. Without --servers and --clients, checks expect at least the
    current numbers. `nomad-testkit down NAME` removes the connection and leaves the cluster running.
    """
    config = ssh_config or ("" if ssh else None)
    run = connect_to(name, servers=servers, clients=clients, ssh_config=config, allow_faults=allow_faults)
    description = run.description()
    facts = {"run_id": run.run_id, "name": name, **{key: description[key] for key in ("target", "hosts", "sizes")}}
    facts["target"] = {key: value for key, value in description["target"].items() if key != "fingerprints"}
    answer(facts, "\n".join(_described(name, description)), as_json=as_json)


def _described(name: str, description: Mapping[str, Any]) -> Iterator[str]:
    """Say what was found, what will not be looked at, and what to do next."""
    target, groups = description["target"], [host["group"] for host in description["hosts"]]
    counts = []
    for role, own in description["roles"].items():
        agent, _, kind = role.partition("_")
        if count := sum(map(own.count, groups)):
            counts.append(f"{count} {agent.capitalize()} {kind if count > 1 else kind[:-1]}")
    yield f"{name}: {', '.join(counts)}{'' if target['consul_url'] else '; no Consul (CONSUL_HTTP_ADDR would name it)'}"
    for group, count in description["sizes"].items():
        if (missing := count - groups.count(group)) > 0:
            yield f"  {missing} of {count} hosts of {group} {'is' if missing == 1 else 'are'} missing"
    if len(description["hosts"]) > 1 and "nomad server" not in target["own"]:
        yield f"  its servers are reached through {target['nomad_url']} alone, not one by one"
    yield "  nomad-testkit check"
    yield f"  pytest --nomad-attach {name}"
    yield f"  nomad-testkit down {name}    forgets it, and destroys nothing"
