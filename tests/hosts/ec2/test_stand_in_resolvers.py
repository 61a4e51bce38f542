"""A stand-in resolves names as the AMI that it stands for."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

import pytest
from support.labs.ec2_box import Box, Launch
from support.labs.script_host import ScriptHost

from nomad_testkit.audit.script import script as audit_script
from nomad_testkit.baseline.sources.host import script as host_script
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.files.scripts import sections
from nomad_testkit.targets.embedded.resolvers import of_system
from nomad_testkit.targets.embedded.stand_in_image import stand_in_image

Boot = Callable[[str], AbstractContextManager[ScriptHost]]
StandIn = Callable[[str], str]

DROP_IN = """mkdir -p /etc/systemd/resolved.conf.d
printf '[Resolve]\\nDNS=127.0.0.1:8600\\nDomains=~consul\\n' > /etc/systemd/resolved.conf.d/consul.conf
systemctl try-restart systemd-resolved"""
LINK = f"{DROP_IN}\nln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf"
ONLY_DNSMASQ = """systemctl disable --now systemd-resolved
printf 'no-resolv\\nserver=169.254.169.253\\nserver=/consul/127.0.0.1#8600\\n' > /etc/dnsmasq.d/consul
systemctl enable --now dnsmasq
rm /etc/resolv.conf
printf 'nameserver 127.0.0.1\\nsearch ec2.internal\\n' > /etc/resolv.conf"""
NO_RESOLVED = (
    "systemctl disable --now systemd-resolved; rm /etc/resolv.conf; echo nameserver 192.0.2.1 > /etc/resolv.conf"
)
INSTALL_DNSMASQ, SETUP_RESOLVED = "python3 /root/kit/install_dnsmasq.py", "python3 /root/kit/setup_systemd_resolved.py"


@pytest.fixture
def stand_in(cloud: EmbeddedEc2, own_image: LocalImage) -> StandIn:
    """Add the stand-in for a system, with Consul, and return its id."""

    def add(system: str) -> str:
        lookup, resolver = Lookup(names=(system,)), of_system(system)
        image = stand_in_image(Cache(), own_image, lookup, name=system, login="admin", resolver=resolver)
        cloud.add_image(image)
        return image.image_id

    return add


@pytest.fixture
def boot(cloud: EmbeddedEc2, launch: Launch) -> Boot:
    @contextmanager
    def booted(image_id: str) -> Iterator[ScriptHost]:
        with launch(ImageId=image_id) as box:
            host = ScriptHost(cloud, box.instance_id, launch.key_path)
            try:
                yield host
            finally:
                host.ssh.close()

    return booted


def resolves_consul(host: ScriptHost) -> bool:
    """Start Consul, and return whether programs resolve its names. They must resolve those of the VPC."""
    host.run("systemd-run --quiet /opt/consul/bin/consul agent -dev")
    host.await_answer("Consul's service", "curl -s 127.0.0.1:8500/v1/catalog/service/consul", "ServiceName")
    assert host.run("getent ahostsv4 ec2.us-east-1.amazonaws.com").split()[0] == "172.31.255.1"
    assert host.run(f"getent ahostsv4 ip-{host.private_ip.replace('.', '-')}").split()[0] == host.private_ip
    return bool(host.run("getent ahostsv4 consul.service.consul || true"))


@pytest.mark.ci
def test_the_base_image_has_debian_12s_resolver(box: Box) -> None:
    assert box.run("systemctl is-active systemd-resolved").strip() == "active"
    assert box.run("readlink /etc/resolv.conf").strip() == "/run/systemd/resolve/resolv.conf"
    assert box.run("grep '^[^#]' /etc/resolv.conf").splitlines() == ["nameserver 172.31.0.2", "search ec2.internal"]


@pytest.mark.ci
def test_a_night_sees_the_name_servers_behind_the_link(box: Box) -> None:
    """Otherwise they are a loss when /etc/resolv.conf becomes a link."""
    box.run("systemd-run --quiet --unit=task -p Type=exec --setenv=NOMAD_ALLOC_ID=a1 sleep infinity")
    try:
        assert "resolver raw_exec\nnameserver 172.31.0.2\n" in box.run(host_script([], {"raw_exec": "a1"}, []))
    finally:
        box.run("systemctl stop task")


@pytest.mark.ci
@pytest.mark.parametrize(("system", "is_enough"), [("debian-12", False), ("ubuntu-24.04", True)])
def test_the_drop_in_is_enough_only_with_the_stub(system: str, is_enough: bool, stand_in: StandIn, boot: Boot) -> None:
    with boot(stand_in(system)) as host:
        host.run(DROP_IN)
        assert resolves_consul(host) == is_enough
        seen = sections(host.run(audit_script([], [], ["consul.service.consul"])))
        assert seen.get("resolve consul.service.consul by systemd-resolved") == (None if is_enough else "0")
        assert seen["forwarders.stopped"].split() == ["dnsmasq", "unbound", "named"]


@pytest.mark.parametrize(
    ("system", "template", "resolves"),
    [
        pytest.param("debian-12", LINK, True, id="link"),
        pytest.param("debian-12", INSTALL_DNSMASQ, True, id="dnsmasq-beside-resolved"),
        pytest.param("debian-12", ONLY_DNSMASQ, True, id="dnsmasq-instead-of-resolved"),
        pytest.param("debian-12", NO_RESOLVED, False, id="unreachable-server"),
        pytest.param("debian-13", INSTALL_DNSMASQ, True, id="dnsmasq-behind-the-stub"),
        pytest.param("amazon-linux-2", DROP_IN, False, id="without-resolved"),
        pytest.param("amazon-linux-2023", LINK, False, id="link-without-listener"),
        pytest.param("amazon-linux-2023", SETUP_RESOLVED, True, id="script-without-listener"),
    ],
)
def test_an_ami_keeps_the_resolver_of_its_template(
    system: str, template: str, resolves: bool, stand_in: StandIn, boot: Boot
) -> None:
    with boot(stand_in(system)) as builder:
        builder.put_scripts()
        builder.run(f"set -e\n{template}")
        image_id = builder.api.create_image(InstanceId=builder.instance_id, Name=builder.instance_id)["ImageId"]
        builder.await_image(image_id)
    with boot(image_id) as host:
        host.await_user_data()
        assert resolves_consul(host) == resolves
        assert host.run("systemctl --failed --no-legend") == ""
        host.api.deregister_image(ImageId=image_id)
