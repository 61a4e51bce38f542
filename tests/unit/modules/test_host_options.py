"""The options of the host scripts: what is taken, and what a refusal says."""

import argparse
import base64
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import consul_options
import host_install
import host_options
import install_dnsmasq
import nomad_options
import pytest

KEYS = [base64.b64encode(bytes(size)).decode() for size in (16, 24, 32)]


@pytest.mark.parametrize(
    ("parse", "text", "value"),
    [
        (host_options.whole_number(1), "3", 3),
        (host_options.whole_number(0), "0", 0),
        (host_options.duration, "200ms", "200ms"),
        (host_options.duration, "1h2m3.5s", "1h2m3.5s"),
        (host_options.boolean, "false", False),
        (host_options.dns_server, "10.0.0.2", "10.0.0.2"),
        (host_options.dns_server, "10.0.0.2:5353", "10.0.0.2:5353"),
        (host_options.dns_server, "fd00:ec2::253", "fd00:ec2::253"),
        (host_options.endpoint, "http://10.0.0.1:5000/", "http://10.0.0.1:5000"),
        (host_options.endpoint, "", ""),
        (host_options.token, "6CDB7D0B-ab20-4d39-9a3c-6dd5ec2a01b5", "6cdb7d0b-ab20-4d39-9a3c-6dd5ec2a01b5"),
        (host_options.agent_address, "localhost:8500", ("localhost", 8500)),
        (host_options.ip_address, "FD00::1", "fd00::1"),
        (host_options.environment, "A=b=c d", ("A", "b=c d")),
        (host_options.systemd_output, "append:/var/log/consul.log", "append:/var/log/consul.log"),
        (host_options.systemd_output, "journal+console", "journal+console"),
        *((host_options.gossip_key, key, key) for key in KEYS),
    ],
)
def test_taken(parse: Callable[[str], Any], text: str, value: object) -> None:
    assert parse(text) == value


@pytest.mark.parametrize(
    ("parse", "text", "message"),
    [
        (host_options.whole_number(1), "0", "'0' is refused; expected a whole number of at least 1"),
        (host_options.whole_number(1), "-1", "'-1' is refused"),
        (host_options.whole_number(1), "3.0", "'3.0' is refused"),
        (host_options.whole_number(1, 10), "11", "'11' is refused; expected a whole number from 1 to 10"),
        (host_options.duration, "٣s", "expected a duration with its unit"),
        (host_options.endpoint, "http://127.0.0.1:٣", "expected http:// or https://"),
        (host_options.duration, "200", "'200' is refused; expected a duration with its unit"),
        (host_options.boolean, "yes", "'yes' is refused; expected true or false"),
        (host_options.dns_server, "10.0.0.256", "expected an IP address"),
        (host_options.dns_server, "10.0.0.2:0", "expected an IP address"),
        (host_options.dns_server, "dns.example.com", "expected an IP address"),
        (host_options.endpoint, "ec2.amazonaws.com", "expected http:// or https://"),
        (host_options.endpoint, "http://host/path", "no path"),
        (host_options.environment, "1A=b", "'1A'; expected KEY=VALUE"),
        (host_options.systemd_output, "append:relative.log", "one of systemd's"),
        (host_options.systemd_output, "journal\nExecStartPost=/bin/evil", "one of systemd's"),
        (host_options.tag_text, "", "1 to 256 printable characters"),
        (host_options.absolute_path, "config", "'config' is refused; expected an absolute path"),
        (host_options.absolute_path, "/a\nb", "expected an absolute path"),
        (host_options.user_name, "root:root", "a user's name"),
        # A refused secret is not shown.
        (host_options.gossip_key, "hunter2x", "what was given has 6 bytes; expected base64 of 16, 24 or 32 bytes"),
        (host_options.gossip_key, "hunter2!", "what was given is not base64"),
        (host_options.token, "hunter2", "what was given has 7 characters; expected a UUID"),
        (host_options.token, "hunter2-" * 4 + "2222", "what was given is not one; expected a UUID"),
        (host_options.environment, "hunter2", "there is no = in what was given"),
    ],
)
def test_refused(parse: Callable[[str], Any], text: str, message: str) -> None:
    with pytest.raises(argparse.ArgumentTypeError) as caught:
        parse(text)
    assert message in str(caught.value)
    assert "hunter2" not in str(caught.value)


SCRIPTS: dict[str, Callable[[list[str]], object]] = {
    "run-consul": consul_options.parse,
    "run-nomad": nomad_options.parse,
    "install-consul": partial(host_install.parse, "consul"),
    "install-dnsmasq": install_dnsmasq.parse,
}
GIVEN = {
    "KEY": KEYS[-1],
    "TOKEN": "6cdb7d0b-ab20-4d39-9a3c-6dd5ec2a01b5",
    "GOSSIP": "--server --enable-gossip-encryption",
    "RPC": "--enable-rpc-encryption --ca-path /tls/ca --cert-file-path /tls/c --key-file-path /tls/k",
    "TAGS": "--cluster-tag-key consul-servers --cluster-tag-value auto-join",
    "SERVER": "--server --num-servers 3",
}
WRONG_CALLS = """
run-consul -> one of --server and --client is required
run-consul --server --client -> --server and --client exclude each other
run-consul --serv -> unrecognized arguments: --serv
run-consul --server --cluster-tag-key a -> --cluster-tag-value belong together
run-consul GOSSIP -> --enable-gossip-encryption needs --gossip-encryption-key
run-consul --server --gossip-encryption-key KEY -> would do nothing without --enable-gossip-encryption
run-consul GOSSIP --gossip-encryption-key c2hvcnQ= -> argument --gossip-encryption-key: what was given has 5 bytes
run-consul GOSSIP --gossip-encryption-key-file /none -> -file: '/none' is refused: No such file or directory
run-consul --server --enable-rpc-encryption -> needs --ca-path, --cert-file-path, --key-file-path too
run-consul --server --ca-path /tls -> --ca-path: would do nothing without --enable-rpc-encryption
run-consul --client --raft-multiplier 1 -> --raft-multiplier: would do nothing with --client
run-consul --server --skip-consul-config TAGS -> -key, --cluster-tag-value: would do nothing with --skip-consul-config
run-consul --client --endpoint http://10.0.0.1 -> --endpoint would do nothing without --cluster-tag-key
run-consul --client --retry-interval 5s -> --retry-interval would do nothing without
run-consul --server --enable-https -> --enable-https: would do nothing without --enable-rpc-encryption
run-consul --server RPC --verify-https-client -> --verify-https-client: would do nothing without --enable-https
run-consul --client --enable-acl --acl-initial-management-token-file /f -> -token-file: would do nothing with --client
run-consul --server --enable-acl --acl-nomad-token TOKEN -> would do nothing without --acl-initial-management-token
run-consul --server --enable-acl --acl-agent-token TOKEN --acl-agent-token-file /f -> exclude each other
run-consul --server --skip-consul-config --enable-acl --enable-https -> --enable-https, --enable-acl: would do nothing
run-nomad -> at least one of --server and --client is required
run-nomad --server -> --server needs --num-servers
run-nomad --client --num-servers 3 -> --num-servers: would do nothing without --server
run-nomad SERVER --cluster-tag-key a -> --cluster-tag-key and --cluster-tag-value belong together
run-nomad SERVER --drain-at-scale-in 15 -> --drain-at-scale-in: would do nothing without --client
run-nomad SERVER --enable-raw-exec -> --enable-raw-exec: would do nothing without
run-nomad SERVER --skip-nomad-config -> --num-servers: would do nothing with --skip-nomad-config
run-nomad --client --consul-wait-seconds 300 -> expected a whole number from 0 to 280
run-nomad SERVER --node-class big -> --node-class: would do nothing without --client
run-nomad --client --enable-gossip-encryption -> --enable-gossip-encryption: would do nothing without --server
run-nomad SERVER --acl-bootstrap-token TOKEN -> --acl-bootstrap-token: would do nothing without --enable-acl
run-nomad --client --enable-acl --acl-bootstrap-token TOKEN -> would do nothing without --server
run-nomad --client --consul-https -> --consul-https needs --consul-ca-file-path
run-nomad --client --consul-ca-file-path /c -> --consul-ca-file-path: would do nothing without --consul-https
run-nomad --client --consul-https --consul-ca-file-path /c --consul-cert-file-path /c -> belong together
run-nomad --client --consul-address localhost -> expected a host and a port, such as 127.0.0.1:8500
run-nomad --client --consul-address localhost:65536 -> expected a port from 1 to 65535
run-nomad --client --skip-nomad-config --consul-wait-seconds 0 --consul-token-file /f -> and without a wait
run-nomad --client --skip-nomad-config --enable-acl --datacenter a -> --datacenter, --enable-acl: would do nothing with
install-consul -> one of --version and --download-url is required
install-consul --version 1.14.0 --download-url https://a/b.zip -> exclude each other
install-consul --version v1.14.0 -> 'v1.14.0' is refused; expected a version such as 1.2.3, without a v
install-consul --download-url ftp://a/b.zip -> expected a URL that begins with https://, http:// or file://
install-consul --download-url http://a/b.zip -> --download-url with http:// needs --sha256
install-consul --version 1.14.0 --cert-file-path /c -> --key-file-path belong together
install-consul --version 1.14.0 --ca-file-path /nonexistent -> '/nonexistent' is refused; expected a file
install-dnsmasq --consul-ip localhost -> 'localhost' is refused; expected an IP address
"""
"""Each call, and what the script says of it; words of `GIVEN` stand for their values."""


def usage_of(call: str, capsys: pytest.CaptureFixture[str]) -> str:
    """Return what a script says of options that it must refuse."""
    script, *words = call.split()
    with pytest.raises(SystemExit) as caught:
        SCRIPTS[script](" ".join(GIVEN.get(word, word) for word in words).split())
    assert caught.value.code == 2
    said = capsys.readouterr().err
    assert said.startswith(f"usage: {script}")
    assert "hunter2" not in said
    return said


@pytest.mark.parametrize("line", WRONG_CALLS.strip().splitlines())
def test_a_wrong_call_ends_with_usage(line: str, capsys: pytest.CaptureFixture[str]) -> None:
    call, _, message = line.partition(" -> ")
    assert message in usage_of(call, capsys)


@pytest.mark.parametrize("content", [b"hunter2", b"", b"\xff\xfe"])
def test_a_file_without_a_secret_is_named_and_not_shown(
    content: bytes, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "key").write_bytes(content)
    said = usage_of(f"run-consul GOSSIP --gossip-encryption-key-file {tmp_path}/key", capsys)
    assert f"argument --gossip-encryption-key-file: '{tmp_path}/key'" in said


def test_an_option_with_an_optional_value_swallows_no_other_option() -> None:
    options = consul_options.parse(["--server", "--autopilot-disable-upgrade-migration", "--datacenter", "dc1"])
    assert (options.autopilot_disable_upgrade_migration, options.datacenter) == (True, "dc1")
