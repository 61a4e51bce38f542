"""install_dnsmasq and setup_systemd_resolved: when they refuse; that names resolve is tested on hosts."""

from pathlib import Path
from typing import Any

import host_dns
import install_dnsmasq
import pytest
import setup_systemd_resolved
from support.fakes.fake_host import FakeHost

LINK = "Global: 127.0.0.1:8600\nLink 2 (eth0): 172.31.0.2\nLink 3 (docker0):"


@pytest.fixture
def host(tmp_path: Path) -> FakeHost:
    made = FakeHost(tmp_path)
    made.answers["systemctl --version"] = (0, "systemd 252 (252.17-1~deb12u1)\n+PAM")
    made.answers["resolvectl dns"] = (0, LINK)
    return made


@pytest.fixture
def root(tmp_path: Path) -> Path:
    folder = tmp_path / "root"
    (folder / "etc").mkdir(parents=True)
    (folder / "etc/resolv.conf").write_text("nameserver 172.31.0.2\n")
    return folder


@pytest.mark.parametrize(
    ("script", "command", "answer", "said"),
    [
        (setup_systemd_resolved, "systemctl --version", (0, "systemd 245 (245.4-4ubuntu3)"), "is version 245"),
        (setup_systemd_resolved, "resolvectl dns", (0, "Global:\nLink 2 (eth0):"), "no network link has a DNS server"),
        (install_dnsmasq, "dnsmasq --test", (1, "bad option at line 2"), "its configuration: bad option at line 2"),
        (install_dnsmasq, "systemctl cat", (1, "No files found"), "has none of apt-get, dnf and yum"),
    ],
)
def test_a_host_on_which_it_cannot_work_stays_as_it_is(
    script: Any, command: str, answer: tuple[int, str], said: str, host: FakeHost, root: Path,
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    host.answers[command] = answer
    monkeypatch.setattr("shutil.which", lambda _: None)
    assert script.main([], host, root=root) == 1
    assert said in capsys.readouterr().err
    assert (root / "etc/resolv.conf").read_text() == "nameserver 172.31.0.2\n"
    assert not (root / "etc/systemd/resolved.conf.d").exists()
    assert not host.ran("systemctl restart")


def test_an_old_resolved_can_only_ask_port_53(host: FakeHost, root: Path) -> None:
    host.answers["systemctl --version"] = (0, "systemd 245 (245.4-4ubuntu3)")
    assert setup_systemd_resolved.main(["--consul-dns-port", "53"], host, root=root) == 0
    assert "DNS=127.0.0.1\n" in (root / "etc/systemd/resolved.conf.d/consul.conf").read_text()


def test_dhclient_puts_dnsmasq_first(host: FakeHost, root: Path) -> None:
    (root / "etc/dhcp").mkdir()
    (root / "etc/dhcp/dhclient.conf").write_text("timeout 300;\n")
    for _ in range(2):
        assert install_dnsmasq.main([], host, root=root) == 0
    assert (root / "etc/dhcp/dhclient.conf").read_text() == "timeout 300;\nprepend domain-name-servers 127.0.0.1;\n"


def test_addresses_have_the_formats_of_each_resolver() -> None:
    servers = ["--dns-server", "10.0.0.2:5353", "--dns-server", "fd00::53", "--dns-server", "[fd00::54]:54"]
    lines = install_dnsmasq.render(install_dnsmasq.parse(servers)).splitlines()
    assert [line for line in lines if line.startswith("server=")][1:] == [
        *("server=10.0.0.2#5353", "server=fd00::53", "server=fd00::54#54")
    ]
    options = setup_systemd_resolved.parse(["--consul-ip", "fd00::1"])
    assert "DNS=[fd00::1]:8600\n" in setup_systemd_resolved.render(options)


@pytest.mark.parametrize(
    ("manager", "commands"),
    [
        ("apt-get", ["apt-get update -q", " ".join([*host_dns.DEBIAN_INSTALL, "dnsmasq"])]),
        ("dnf", ["dnf install -y -q dnsmasq"]),
    ],
)
def test_a_package_that_is_missing_is_installed(
    manager: str, commands: list[str], host: FakeHost, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host.answers["systemctl cat"] = (1, "No files found for dnsmasq.service.")
    monkeypatch.setattr("shutil.which", lambda name: f"/usr/bin/{name}" if name == manager else None)
    monkeypatch.setenv("DEBIAN_FRONTEND", "noninteractive")
    assert install_dnsmasq.main([], host, root=root) == 0
    assert host.commands[1 : 1 + len(commands)] == commands


def test_dnsmasq_becomes_the_server_of_systemd_resolved(host: FakeHost, root: Path) -> None:
    (root / "etc/resolv.conf").unlink()
    (root / "etc/resolv.conf").symlink_to("../run/systemd/resolve/resolv.conf")
    assert install_dnsmasq.main([], host, root=root) == 0
    assert "DNS=127.0.0.1\nDomains=~consul\n" in (root / install_dnsmasq.RESOLVED_DROP_IN).read_text()
    assert not (root / install_dnsmasq.DROP_IN).exists(), "it would replace the link"


def test_amazon_linux_cannot_turn_the_stub_off_again(host: FakeHost, root: Path) -> None:
    name = "systemd/resolved.conf.d/resolved-disable-stub-listener.conf"
    (root / "usr/lib" / name).parent.mkdir(parents=True)
    (root / "usr/lib" / name).write_text("[Resolve]\nDNSStubListener=no\n")
    assert setup_systemd_resolved.main([], host, root=root) == 0
    assert "DNSStubListener" not in (root / "etc" / name).read_text()
