"""A user's machine: stock Debian with an ordinary user, the tutorial's repository, a wheel, and the vendors' sites."""

import subprocess
import sys
from pathlib import Path

from nomad_testkit import Settings, programs
from nomad_testkit.downloads import apt_sources, base_image, source_images
from nomad_testkit.downloads.agents.sources import get_agents
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.tool_versions import PACKER_WITH_PLUGINS
from nomad_testkit.ec2.machines.disk.layout import BUNDLED
from nomad_testkit.ec2.vpc.certificates import CertificateAuthority
from support.documents import ROOT
from support.fakes.vendor_sites import VendorSites
from support.labs.opentofu import OPENTOFU, PROVIDER, get_opentofu, get_provider_mirror
from support.labs.own_packer import get_packer
from support.labs.stock_machine import install_debian
from support.labs.tutorial import write_tutorial

FILES = ROOT / "tests/journeys/rehearsal/machine"
USER, REPOSITORY = "ada", "home/ada/cluster"
PACKAGES = ("sudo", "systemd-resolved")
AUTHORITY = "usr/local/share/ca-certificates/vendor-sites.crt"


def install_users_machine(
    release: str, root: Path, *packages: str, terraform: Path | None = None, checkout: Path = ROOT
) -> None:
    """Install the machine in a new folder. Without `terraform`, it has none, and OpenTofu is there to download."""
    install_debian(release, root, *PACKAGES, *packages, install=FILES / "install.sh")
    work, own = root.with_name("work"), root / "opt/rehearsal"
    work.mkdir()
    _add_wheels(checkout, own / "wheels", work)

    sites = VendorSites(own / "sites")
    (own / "vendor.asc").write_bytes(sites.key)
    _publish_programs(sites)
    _publish_packages(sites, root, work)
    (provider,) = get_provider_mirror(Cache(), print).rglob("terraform-provider-aws*")
    lock = sites.add_provider(
        "registry.terraform.io" if terraform else "registry.opentofu.org", "aws", PROVIDER, provider
    )

    authority = CertificateAuthority("the vendors' sites")
    _run("cp", "--archive", base_image.base_image(Cache(), print), work / "debian")
    (work / "debian" / BUNDLED).unlink()  # so that the cloud has to adapt it, like any vendor's image
    for system in (root, work / "debian"):
        (system / AUTHORITY).write_text(authority.cert_pem)
        _run("chroot", system, "update-ca-certificates")
    sites.add_debian_disk(work / "debian", work)
    certificate = authority.issue([site.name for site in sites.folder.iterdir()])
    (own / "sites.pem").write_text(certificate.key_pem + certificate.cert_pem)
    (root / "etc/resolv.conf").unlink()
    (root / "etc/resolv.conf").symlink_to("../run/systemd/resolve/stub-resolv.conf")

    if terraform:
        _run("cp", terraform, root / "usr/local/bin/terraform")
    write_tutorial(repository := root / REPOSITORY)
    (repository / "pytest.ini").unlink()  # the tutorial's edit of what `init` writes
    (repository / "terraform/.terraform.lock.hcl").write_text(lock)
    (repository / ".gitignore").write_text(".venv\nnomad-artifacts\n")
    _run("chroot", root, "chown", "--recursive", f"{USER}:", f"/{REPOSITORY}")
    _run("rm", "--recursive", work)


def _add_wheels(checkout: Path, wheels: Path, work: Path) -> None:
    """Build the package's wheel, and download those that it needs."""
    _run(sys.executable, "-m", "venv", work / "venv")
    pip = (work / "venv/bin/pip", "--quiet", "--disable-pip-version-check")
    _run(*pip, "wheel", "--no-deps", "--wheel-dir", wheels, checkout)
    pinned = ("--only-binary=:all:", "--constraint", checkout / ".ci/constraints.txt")
    _run(*pip, "download", *pinned, "--dest", wheels, *wheels.iterdir())


def _publish_programs(sites: VendorSites) -> None:
    for agent in get_agents(Settings(), progress=print):
        sites.add_release(agent.name, agent.version, agent.path)
    sites.add_release("packer", PACKER_WITH_PLUGINS, get_packer())
    sites.add_release("tofu", OPENTOFU, get_opentofu(Cache(), print))


def _publish_packages(sites: VendorSites, root: Path, work: Path) -> None:
    """Publish what `doctor` may install on the machine, and the packages of the base image."""
    sources, installed = (root / "etc/apt/sources.list").read_text(), root / "var/lib/dpkg/status"
    tools = (*programs.NEEDED, *source_images.PROGRAMS, "slirp4netns")
    sites.add_packages(sources, [programs.PACKAGES[name] for name in tools], work / "apt", installed=installed)
    minimal = ("?essential", "?priority(required)", "usr-is-merged", "usrmerge")
    sites.add_packages("\n".join(apt_sources.DEBIAN.lines()), [*minimal, *base_image.PACKAGES], work / "apt-of-hosts")


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
