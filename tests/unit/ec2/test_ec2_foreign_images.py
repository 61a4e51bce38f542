"""What an instance's disk gets if its image was not made for the embedded EC2; tests/hosts/images boots such images."""

import os
from pathlib import Path

import pytest

from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.layers import ImageStore, LocalImage, inject
from nomad_testkit.ec2.machines.trust import distrust

CERTIFICATE = "-----BEGIN CERTIFICATE-----\nthe cloud's\n-----END CERTIFICATE-----\n"
DEBIAN, FEDORA = "etc/ssl/certs/ca-certificates.crt", "etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem"
ANCHORS = {DEBIAN: "usr/local/share/ca-certificates", FEDORA: "etc/pki/ca-trust/source/anchors"}


@pytest.fixture
def disk(tmp_path: Path) -> ImageRoot:
    (tmp_path / "etc").mkdir()
    return ImageRoot(tmp_path, owner=os.getuid())


def prepare(disk: ImageRoot) -> None:
    inject(disk, "ip-172-31-0-4.ec2.internal", certificate=CERTIFICATE, search_domain="ec2.internal")


@pytest.mark.parametrize("bundle", ANCHORS)
def test_a_distribution_trusts_the_cloud_where_it_looks_for_certificates(bundle: str, disk: ImageRoot) -> None:
    disk.write(bundle, "others\n")
    prepare(disk)
    assert disk.read(bundle) == f"others\n{CERTIFICATE}"
    assert disk.read(f"{ANCHORS[bundle]}/nomad-testkit-cloud.crt") == CERTIFICATE
    assert f"REQUESTS_CA_BUNDLE=/{bundle}\n" in str(disk.read("etc/environment"))


def test_a_bundle_that_the_image_names_itself_gets_the_certificate_too(disk: ImageRoot) -> None:
    own = "SSL_CERT_FILE=/opt/all.pem\nexport REQUESTS_CA_BUNDLE='/opt/all.pem'\nLANG=C\n"
    disk.write("etc/environment", own)
    disk.write("opt/all.pem", "the company's\n")
    prepare(disk)
    assert disk.read("opt/all.pem") == f"the company's\n{CERTIFICATE}"
    assert str(disk.read("etc/environment")).count("REQUESTS_CA_BUNDLE") == 1
    distrust(disk, CERTIFICATE)
    assert (disk.read("opt/all.pem"), disk.read("etc/environment")) == ("the company's\n", own)


def test_programs_in_go_with_their_own_http_client_start(disk: ImageRoot) -> None:
    """Nomad since 1.9.5 is one: AWS's SDK refuses this variable there."""
    prepare(disk)
    for name in ("etc/environment", "etc/systemd/system.conf.d/50-cloud-ca.conf"):
        assert "AWS_CA_BUNDLE" not in str(disk.read(name))


def test_cloud_init_finds_the_data_source_and_leaves_the_network_alone(disk: ImageRoot) -> None:
    prepare(disk)
    assert disk.read("etc/cloud/ds-identify.cfg") == "policy: enabled\ndatasource: Ec2\n"
    settings = str(disk.read("etc/cloud/cloud.cfg.d/99_nomad_testkit_cloud.cfg"))
    assert "strict_id: false" in settings
    assert "network:\n  config: disabled" in settings


@pytest.mark.parametrize("link", ["../run/systemd/resolve/stub-resolv.conf", "../run/NetworkManager/resolv.conf", None])
def test_the_resolver_is_that_of_the_vpc(link: str | None, disk: ImageRoot, tmp_path: Path) -> None:
    if link:
        (tmp_path / "etc/resolv.conf").symlink_to(link)
    prepare(disk)
    if link and "resolve/" in link:
        assert disk.link("etc/resolv.conf") == link
        found = disk.read("etc/systemd/resolved.conf.d/50-nomad-testkit-cloud.conf")
        assert "\nDNS=" not in str(found), "it would precede a Consul agent, to which the image forwards"
        unit = str(disk.read("etc/systemd/system/systemd-resolved.service.d/50-nomad-testkit-cloud.conf"))
        assert "SERVERS=172.31.0.2; echo DOMAINS=ec2.internal" in unit
    else:
        assert str(disk.read("etc/resolv.conf")).endswith("nameserver 172.31.0.2\nsearch ec2.internal\n")


def test_the_base_image_has_its_own_settings(disk: ImageRoot) -> None:
    disk.write("etc/cloud/cloud.cfg.d/90_embedded_ec2.cfg", "")
    prepare(disk)
    assert not disk.is_file("etc/cloud/ds-identify.cfg")


@pytest.mark.parametrize(("server", "booted"), [("127.0.0.1", "127.0.0.1"), ("192.0.2.1", "172.31.0.2")])
def test_a_file_in_place_of_a_stand_ins_link_stays_a_file(server: str, booted: str, tmp_path: Path) -> None:
    for name in ("base", "disk"):
        (tmp_path / name).mkdir()
        ImageRoot(tmp_path / name).write("etc/cloud/cloud.cfg.d/90_embedded_ec2.cfg", "")
    ImageRoot(tmp_path / "base").write_link("etc/resolv.conf", "/run/systemd/resolve/resolv.conf")
    ImageRoot(tmp_path / "disk").write("etc/resolv.conf", f"nameserver {server}\n")
    store = ImageStore(tmp_path / "made", [LocalImage("ami-base", "base", (tmp_path / "base",))])
    store.add("ami-new", tmp_path / "disk", "ami-base")
    image = ImageRoot(tmp_path / "made/ami-new")
    assert image.is_file("etc/resolv.conf"), "the link below would come back"
    prepare(image)
    assert f"nameserver {booted}\n" in image.text("etc/resolv.conf")
