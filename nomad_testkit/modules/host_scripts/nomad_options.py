"""The options of run-nomad, and which of them need each other."""

from __future__ import annotations

from host_options import (
    absolute_path,
    add_secret,
    add_unit_options,
    agent_address,
    check_encryption,
    gossip_key,
    matching,
    new_parser,
    refuse_configuration,
    refuse_given,
    tag_text,
    take_secrets,
    token,
    whole_number,
    with_files,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    import argparse
    from collections.abc import Sequence

CONSUL_WAIT_SECONDS = 240
SECRETS = {
    "gossip_encryption_key": gossip_key,
    "acl_bootstrap_token": token,
    "consul_token": token,
    "consul_management_token": token,
}
GOSSIP_KEYS = with_files(["gossip_encryption_key"])
BOOTSTRAP_TOKENS = with_files(["acl_bootstrap_token"])
IDENTITY_TOKENS = with_files(["consul_management_token"])
SERVER_ONLY = (
    *("num_servers", "cluster_tag_key", "cluster_tag_value", "enable_gossip_encryption"),
    *(*GOSSIP_KEYS, *BOOTSTRAP_TOKENS, *IDENTITY_TOKENS),
)
CLIENT_ONLY = ("enable_raw_exec", "node_class", "drain_at_scale_in")
TLS_PATHS = ("ca_file_path", "cert_file_path", "key_file_path")
CONSUL_TLS_PATHS = ("consul_ca_file_path", "consul_cert_file_path", "consul_key_file_path")


def parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    made = new_parser("run-nomad", "Configure and start a Nomad agent on this EC2 instance.")
    add = made.add_argument
    add("--server", action="store_true", help="run a server; needs --num-servers")
    add("--client", action="store_true", help="run a client; may be given together with --server")
    add("--num-servers", type=whole_number(1), metavar="N", help="how many servers the cluster starts with")
    add("--cluster-tag-key", type=tag_text, metavar="KEY", help="servers only: join the servers that have this tag...")
    add("--cluster-tag-value", type=tag_text, metavar="VALUE", help="...with this value, instead of those in Consul")
    add_unit_options(made, "nomad", "--skip-nomad-config")
    add("--use-sudo", action="store_true", help="run the agent as root; always so with --client")
    add = made.add_argument_group("not among upstream's options").add_argument
    name = matching(r"[A-Za-z0-9_.-]{1,128}", "letters, digits, -, _ and .")
    add("--datacenter", type=name, metavar="NAME", help="Nomad's datacenter (default: the availability zone)")
    add("--node-class", type=name, metavar="NAME", help="clients only: the class, for constraints of jobs")
    add("--enable-raw-exec", action="store_true", help="let jobs of this client use the raw_exec driver")
    add(
        "--drain-at-scale-in",
        type=whole_number(1, 3600),
        metavar="SECONDS",
        help="clients only: drain, with this deadline, when the auto scaling group terminates the instance; not when "
        "the agent restarts or the instance reboots or stops",
    )
    add("--enable-gossip-encryption", action="store_true", help="servers only: encrypt gossip")
    add_secret(
        add, "--gossip-encryption-key", gossip_key, "KEY", "as `nomad operator gossip keyring generate` prints it"
    )
    add("--enable-rpc-encryption", action="store_true", help="use TLS for RPC; needs the three files")
    add("--ca-file-path", type=absolute_path, metavar="FILE", help="the CA's certificate")
    add("--cert-file-path", type=absolute_path, metavar="FILE", help="this agent's certificate")
    add("--key-file-path", type=absolute_path, metavar="FILE", help="this agent's key")
    add("--verify-server-hostname", action="store_true", help="require a server's certificate to contain its name")
    add("--enable-https", action="store_true", help="serve the API over HTTPS instead of plain HTTP")
    add("--verify-https-client", action="store_true", help="require clients of the HTTPS API to have a certificate")
    add("--enable-acl", action="store_true", help="deny whatever no token allows")
    add_secret(
        add, "--acl-bootstrap-token", token, "UUID", "servers only: the first management token, created by one of them"
    )
    add("--consul-address", type=agent_address, metavar="HOST:PORT", help="(default: 127.0.0.1:8500; HTTPS: 8501)")
    add("--consul-https", action="store_true", help="use HTTPS with Consul; needs --consul-ca-file-path")
    add("--consul-ca-file-path", type=absolute_path, metavar="FILE", help="the certificate of Consul's CA")
    add("--consul-cert-file-path", type=absolute_path, metavar="FILE", help="a client certificate for Consul...")
    add("--consul-key-file-path", type=absolute_path, metavar="FILE", help="...and its key")
    add_secret(add, "--consul-token", token, "UUID", "the token for Consul")
    add_secret(
        add,
        "--consul-management-token",
        token,
        "UUID",
        "servers only: let services and tasks log in to Consul with their workload identity, for which the leading "
        "server makes an auth method and binding rules; Nomad before 1.7 has no such identities",
    )
    add(
        "--consul-wait-seconds",
        type=whole_number(0, 280),
        metavar="N",
        default=CONSUL_WAIT_SECONDS,
        help=f"how long nomad.service waits for Consul (default: {CONSUL_WAIT_SECONDS}; 0: not at all)",
    )
    return made


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line; exit with usage and status 2 if options contradict each other."""
    made = parser()
    options = made.parse_args(arguments)
    if not options.server and not options.client:
        made.error("at least one of --server and --client is required")
    kept = ("use_sudo", "consul_address", "consul_https", *CONSUL_TLS_PATHS, *with_files(["consul_token"]))
    refuse_configuration(made, options, "skip_nomad_config", *kept, "consul_wait_seconds")
    if options.server and options.num_servers is None and not options.skip_nomad_config:
        made.error("--server needs --num-servers: how many servers the cluster starts with")
    if not options.server:
        refuse_given(made, options, SERVER_ONLY, "would do nothing without --server")
    if not options.client:
        refuse_given(made, options, CLIENT_ONLY, "would do nothing without --client: only clients run jobs")
    if (options.cluster_tag_key is None) != (options.cluster_tag_value is None):
        made.error("--cluster-tag-key and --cluster-tag-value belong together: one is given without the other")
    check_encryption(made, options, TLS_PATHS)
    if not options.enable_acl:
        refuse_given(made, options, BOOTSTRAP_TOKENS, "would do nothing without --enable-acl")
    _check_consul(made, options)
    take_secrets(made, options, SECRETS)
    return options


def _check_consul(made: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    if not options.consul_https:
        refuse_given(made, options, CONSUL_TLS_PATHS, "would do nothing without --consul-https")
    elif options.consul_ca_file_path is None:
        made.error("--consul-https needs --consul-ca-file-path")
    if (options.consul_cert_file_path is None) != (options.consul_key_file_path is None):
        made.error("--consul-cert-file-path and --consul-key-file-path belong together: one is given without the other")
    if options.verify_https_client:
        why = "Consul gets Nomad's keys over HTTPS without a certificate, which --verify-https-client refuses"
        refuse_given(made, options, IDENTITY_TOKENS, why)
    if options.skip_nomad_config and options.consul_wait_seconds == 0:
        names = ("consul_address", "consul_https", *CONSUL_TLS_PATHS, *with_files(["consul_token"]))
        why = "would do nothing with --skip-nomad-config and without a wait for Consul"
        refuse_given(made, options, names, why)
