"""Consul's names in the resolver of a host, with systemd-resolved and with dnsmasq."""

import json
import shlex

import pytest
from support.labs.script_host import NOMAD, RUN_CONSUL, RUN_NOMAD, TAGS, ScriptHost

Pair = tuple[ScriptHost, ScriptHost]

JOB = {
    "ID": "web",
    "Datacenters": ["*"],
    "TaskGroups": [
        {
            "Name": "web",
            "Services": [{"Name": "web", "Provider": "consul"}],
            "Tasks": [{"Name": "web", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["3600"]}}],
        }
    ],
}


def resolved(host: ScriptHost, name: str) -> list[str]:
    """Return the addresses of a name, by the C library's resolver."""
    lines = host.run(f"getent ahostsv4 {shlex.quote(name)} || true").splitlines()
    return sorted({line.split()[0] for line in lines})


@pytest.fixture
def with_service(fresh: Pair) -> Pair:
    """A cluster whose client, the second host, runs the service `web`."""
    server, client = fresh
    server.script(RUN_CONSUL, "--server", *TAGS)
    client.script(RUN_CONSUL, "--client", *TAGS)
    server.script(RUN_NOMAD, "--server", "--num-servers", "1")
    client.script(RUN_NOMAD, "--client", "--enable-raw-exec")
    server.write("/root/job.json", json.dumps({"Job": JOB}))
    server.get(f"{NOMAD}/v1/jobs", "-d", "@/root/job.json")
    return fresh


def test_a_jobs_service_resolves_on_every_host(with_service: Pair) -> None:
    server, client = with_service
    assert server.run("systemctl is-active systemd-resolved dnsmasq || true").split() == ["inactive", "inactive"]
    server.script("python3", f"{server.put_scripts()}/setup_systemd_resolved.py")
    client.script("python3", f"{client.put_scripts()}/install_dnsmasq.py", "--dns-server", "172.31.0.2")
    for host in (server, client):
        host.await_answer("the job's service", "getent hosts web.service.consul", client.private_ip)
        assert resolved(host, "consul.service.consul") == [server.private_ip]
        assert resolved(host, "no-such.service.consul") == []
        assert resolved(host, "ec2.us-east-1.amazonaws.com") == ["172.31.255.1"]
        assert resolved(host, f"ip-{host.private_ip.replace('.', '-')}.ec2.internal") == [host.private_ip]
        assert resolved(host, "example.com") == []
        assert host.run("systemctl --failed --no-legend") == ""

    # Hosts of an image must resolve names after their boot without running the scripts.
    boot = "cat /proc/sys/kernel/random/boot_id"
    before = {host: host.run(boot).strip() for host in (server, client)}
    for host in before:
        host.api.reboot_instances(InstanceIds=[host.instance_id])
    for host, old in before.items():
        look = f"{boot} | grep -v {old} && getent hosts consul.service.consul"
        host.await_answer("Consul's name after a reboot", look, server.private_ip)
        assert resolved(host, "ec2.us-east-1.amazonaws.com") == ["172.31.255.1"]
