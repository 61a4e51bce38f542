#!/usr/bin/env python3
"""Configure Nomad for this EC2 instance and start it as nomad.service, as a server, a client or both.

For user data, after run-consul, on an image that install_nomad has prepared. The script can be repeated at any time.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from consul_acl import AUDIENCE, ConsulAcl
from host_commons import HostFault, Tls, log
from host_discovery import retry_join
from host_metadata import Metadata
from host_systemd import (
    AgentPaths,
    LocalHost,
    command_line,
    render_unit,
    script_main,
    start_unit,
    validate,
    wait_for_agent,
    write_file,
    write_unit,
)
from nomad_agent import HTTP_PORT, NomadApi
from nomad_options import parse
from wait_for_consul import ConsulApi

TYPE_CHECKING = False
if TYPE_CHECKING:
    import argparse
    from typing import Any

UNIT = "nomad.service"
SETTINGS = "wait_for_consul.settings"


def render_config(
    options: argparse.Namespace, *, instance_id: str, address: str, region: str, zone: str, identities: bool = False
) -> str:
    """Return the agent's configuration (https://developer.hashicorp.com/nomad/docs/configuration).

    With `identities`, services and tasks log in to Consul with their own. `raft_multiplier` is not set: Nomad's default
    is already 1.
    """
    lines = [
        f"datacenter = {_quoted(options.datacenter or zone)}",
        f"name = {_quoted(instance_id)}",
        f"region = {_quoted(region)}",
        'bind_addr = "0.0.0.0"',
        # SIGINT comes from drain_at_scale_in alone. systemd sends SIGTERM, also for a restart, which must not drain.
        *(["leave_on_interrupt = true"] if options.drain_at_scale_in else []),
        "",
        "advertise {",
        *(f"  {service} = {_quoted(address)}" for service in ("http", "rpc", "serf")),
        "}",
        "",
    ]
    if options.server:
        join: list[str] = []
        if options.cluster_tag_key:
            servers = retry_join(options.cluster_tag_key, options.cluster_tag_value, region)
            join = _block("server_join", retry_join=[servers], retry_interval="1s")
        lines += _block(
            "server", *join, enabled=True, bootstrap_expect=options.num_servers, encrypt=options.gossip_encryption_key
        )
    if options.client:
        seconds = options.drain_at_scale_in
        drain = _block("drain_on_shutdown", deadline=f"{seconds}s") if seconds else []
        lines += _block("client", *drain, enabled=True, node_class=options.node_class)
    if options.enable_raw_exec:
        lines += ['plugin "raw_exec" {', "  config {", "    enabled = true", "  }", "}", ""]
    if options.enable_rpc_encryption:
        lines += _block(
            "tls",
            http=options.enable_https,
            rpc=True,
            ca_file=options.ca_file_path,
            cert_file=options.cert_file_path,
            key_file=options.key_file_path,
            verify_server_hostname=options.verify_server_hostname,
            verify_https_client=options.verify_https_client,
        )
    if options.enable_acl:
        lines += _block("acl", enabled=True)
    host, port = consul_address(options)
    kinds = ("service_identity", "task_identity") if identities else ()
    lines += _block(
        "consul",
        *(line for kind in kinds for line in _block(kind, aud=[AUDIENCE], ttl="1h")),
        address=f"{host}:{port}",
        ssl=options.consul_https or None,
        ca_file=options.consul_ca_file_path,
        cert_file=options.consul_cert_file_path,
        key_file=options.consul_key_file_path,
        token=options.consul_token,
    )
    return "\n".join(lines)


def _block(block: str, *inner: str, **values: bool | int | str | Path | list[str] | None) -> list[str]:
    """Return the lines of a block, with those of blocks in it, and without keys whose value is None."""
    lines = [f"{block} {{"]
    for key, value in values.items():
        if isinstance(value, list):
            lines.append(f"  {key} = [{', '.join(map(_quoted, value))}]")
        elif value is not None:
            shown = json.dumps(value) if isinstance(value, (bool, int)) else _quoted(str(value))
            lines.append(f"  {key} = {shown}")
    return [*lines, *(f"  {line}" for line in inner if line), "}", ""]


def consul_address(options: argparse.Namespace) -> tuple[str, int]:
    """Return the address of Consul's API."""
    given: tuple[str, int] | None = options.consul_address
    return given or ("127.0.0.1", 8501 if options.consul_https else 8500)


def render_service(host: LocalHost, place: AgentPaths, options: argparse.Namespace, *, settings: Path | None) -> str:
    """Return nomad.service, which waits before its start until Consul can serve Nomad."""
    seconds = options.consul_wait_seconds
    script = Path(__file__).resolve().with_name("wait_for_consul.py")
    what = "leader" if options.server else "nomad"
    python = sys.executable or "/usr/bin/python3"
    wait: list[str | Path] = [python, "-ES", script, what, str(seconds)]
    if settings:
        wait.append(settings)
    drain = options.drain_at_scale_in
    stop = command_line(python, "-ES", script.with_name("drain_at_scale_in.py"))
    return render_unit(
        host,
        "nomad",
        options,
        "consul.service",  # so Nomad also stops before Consul at shutdown, and can deregister
        *(["docker.service"] if drain else []),  # containers run until they have migrated
        Type="exec",
        # The exec driver needs root to isolate its tasks.
        User="root" if options.use_sudo or options.client else place.user,
        ExecStartPre=command_line(*wait) if seconds else None,
        ExecStart=command_line(place.binary, "agent", "-config", place.config_dir, "-data-dir", place.data_dir),
        ExecStop=f"-{stop}" if drain else None,
        TimeoutStartSec=f"{seconds + 30}s",
        TimeoutStopSec=f"{drain + 90}s" if drain else None,  # beyond the drain, systemd's default
        TasksMax="infinity" if options.client else None,  # tasks are children of the client
    )


def wait_settings(options: argparse.Namespace, region: str) -> dict[str, Any]:
    """Return the settings of wait_for_consul that differ from its defaults: how to reach Consul and Nomad's servers."""
    settings: dict[str, Any] = {}
    if options.consul_address or options.consul_https or options.consul_token:
        settings["consul"] = {"address": consul_address(options), "token": options.consul_token}
    if options.consul_https:
        settings["consul"]["tls"] = {
            "ca_file": str(options.consul_ca_file_path),
            "cert_file": str(options.consul_cert_file_path or ""),
            "key_file": str(options.consul_key_file_path or ""),
        }
    if options.enable_https:
        # The name of every server in Nomad's certificates, whatever its address.
        settings["nomad"] = {"tls": {**_tls_settings(options), "server_name": f"server.{region}.nomad"}}
    return settings


def _tls_settings(options: argparse.Namespace) -> dict[str, str]:
    settings = {"ca_file": str(options.ca_file_path)}
    if options.verify_https_client:
        settings.update(cert_file=str(options.cert_file_path), key_file=str(options.key_file_path))
    return settings


def write_settings(host: LocalHost, place: AgentPaths, settings: dict[str, Any]) -> bool:
    """Write the settings of wait_for_consul, which may contain a token; return whether they changed."""
    path = place.config_dir / SETTINGS  # Nomad reads only .hcl and .json there
    if settings:
        return write_file(host, path, json.dumps(settings, indent=2) + "\n", mode=0o640, user=place.user)
    if path.exists():
        path.unlink()
        return True
    return False


def admit_tasks(place: AgentPaths, options: argparse.Namespace) -> None:
    """Let a raw_exec task of any user reach its directory, which is below the data directory."""
    if options.server:  # Nomad creates its Raft snapshots readable by all
        (place.data_dir / "server").mkdir(exist_ok=True)
        (place.data_dir / "server").chmod(0o700)
    place.data_dir.chmod(place.data_dir.stat().st_mode | 0o001)


def run(options: argparse.Namespace, host: LocalHost, metadata: Metadata, script: str) -> None:
    """Configure, validate and start the agent. Raise HostFault if a step fails."""
    place = AgentPaths(host, script=script, agent="nomad", options=options)
    changed, address, region = False, "", ""
    # Nomad got its identities and this command in the same release, 1.7.
    asks = [str(place.binary), "setup", "consul", "-help"]
    identities = options.consul_management_token is not None and host.run(asks)[0] == 0
    if not options.skip_nomad_config:
        address, region = metadata.private_address(), metadata.region()
        text = render_config(
            options,
            instance_id=metadata.instance_id(),
            address=address,
            region=region,
            zone=metadata.availability_zone(),
            identities=identities,
        )
        changed = write_file(host, place.config_file, text, mode=0o640, user=place.user)
    try:
        validate(host, place, ["config", "validate"], UNIT, generated=not options.skip_nomad_config)
    except HostFault as fault:
        if not options.drain_at_scale_in or "drain_on_shutdown" not in str(fault):
            raise
        log("this client will not drain at scale-in: that needs Nomad 1.5.4")
        options.drain_at_scale_in = None
        run(options, host, metadata, script)
        return
    if options.client:
        admit_tasks(place, options)
    given = wait_settings(options, region)
    settings = place.config_dir / SETTINGS if given else None
    changed = write_settings(host, place, given) or changed
    text = render_service(host, place, options, settings=settings)
    changed = write_unit(host, UNIT, text, options.environment) or changed
    log(f"starting {UNIT}" + (", which first waits for Consul" if options.consul_wait_seconds else ""))
    start_unit(host, UNIT, changed=changed)
    if not options.skip_nomad_config:
        tls = Tls(**_tls_settings(options)) if options.enable_https else None
        consul, joins = ConsulApi.of(given), options.cluster_tag_key is None  # else the agent does it by itself
        agent = NomadApi(consul, server=options.server, joins=joins, address=address, data_dir=place.data_dir, tls=tls)
        what = "Nomad to know its leader" if options.server else "Nomad's servers to find this client ready"
        wait_for_agent(host, UNIT, what, agent.ready)
        secret = options.acl_bootstrap_token
        if secret:
            what = "Nomad to take the first management token"
            wait_for_agent(host, UNIT, what, lambda: agent.bootstrap_acl(secret))
        if identities:
            make_logins(options, host, ConsulAcl(consul.service, options.consul_management_token), agent)
    log(f"{UNIT} is running")


def make_logins(options: argparse.Namespace, host: LocalHost, acl: ConsulAcl, agent: NomadApi) -> None:
    """Let services and tasks log in to Consul, whose servers get Nomad's keys from the Nomad server beside them."""
    url = f"{'https' if options.enable_https else 'http'}://127.0.0.1:{HTTP_PORT}/.well-known/jwks.json"
    ca = options.ca_file_path.read_text(encoding="utf-8") if options.enable_https else ""
    what = "Consul's auth method and binding rules for Nomad's jobs"
    wait_for_agent(host, UNIT, what, lambda: acl.make_logins(url, ca, leads=agent.leads()))


def _quoted(text: str) -> str:
    if "${" in text or "%{" in text:
        raise HostFault(f"{text!r} would be an expression in Nomad's configuration")
    return json.dumps(text)


main = script_main(UNIT, parse, lambda options, host: run(options, host, Metadata(host.clock), __file__))

if __name__ == "__main__":
    sys.exit(main())
