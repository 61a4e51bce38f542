"""Disks in the vendors' layouts that really boot, made of Debian's packages with Linux 6.1."""

import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from support.labs.stock_roots import LOCALE, made_by_mmdebstrap

SCRIPTS = Path(__file__).parents[2] / "hosts/boot/scripts"
PACKAGES = (
    *("initramfs-tools", "zstd", "grub-cloud-amd64", "shim-signed", "cloud-guest-utils", "fdisk", "e2fsprogs"),
    *("dosfstools", "netplan.io", "systemd-resolved", "libnss-myhostname", "libpam-systemd", "apparmor", "iptables"),
    *("containernetworking-plugins", "linux-image-cloud-amd64"),
)
CNI = 'mkdir -p "$1/opt/cni" && ln -s /usr/lib/cni "$1/opt/cni/bin"'


def vendor_root(archive: Path) -> Path:
    """Make the root of both disks as a tar."""
    return made_by_mmdebstrap("bookworm", archive, *PACKAGES, hook=f"{LOCALE} && {CNI}")


def vendor_disk(layout: str, archive: Path, disk: Path) -> Path:
    """Make the raw disk of ``debian`` or ``ubuntu``."""
    command = ["unshare", "--mount", "bash", str(SCRIPTS / "vendor_disk.sh"), layout, str(archive), str(disk)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-2000:]
    return disk


TEMPLATE = """
variable "source" { type = string }
variable "login" { type = string }
variable "scripts" { type = string }

source "amazon-ebs" "next" {
  region                    = "us-east-1"
  instance_type             = "t3.small"
  ami_name                  = "next-{{uuid}}"
  source_ami                = var.source
  ssh_username              = var.login
  ssh_clear_authorized_keys = true
}

build {
  sources = ["source.amazon-ebs.next"]
  provisioner "shell" {
    inline = ["cloud-init status --wait > /dev/null || true"]
  }
  provisioner "shell" {
    scripts         = split(",", var.scripts)
    execute_command = "sudo bash {{.Path}}"
  }
  provisioner "shell" {
    inline = ["sudo cloud-init clean --logs", "sudo truncate -s 0 /etc/machine-id", "sudo rm -f /etc/ssh/ssh_host_*"]
  }
}
"""


@dataclass(frozen=True)
class Team:
    """A directory with its own store of AMIs, used through the command line."""

    folder: Path
    environment: Mapping[str, str]

    def run(self, *arguments: str) -> str:
        """Run a command of nomad-testkit that has to succeed, and return its output."""
        done = self._python("nomad_testkit", *arguments)
        assert done.returncode == 0, done.stderr[-5000:]
        return done.stdout.strip()

    def baked(self, source: str, scripts: Sequence[Path], *, login: str = "admin") -> str:
        """Build an AMI in which some scripts have run."""
        template = self.folder / "next.pkr.hcl"
        template.write_text(TEMPLATE)
        variables = {"source": source, "login": login, "scripts": ",".join(map(str, scripts))}
        options = [f"--var={name}={value}" for name, value in variables.items()]
        return self.run("ami", "build", "--egress", "--template", str(template), *options)

    def root_of(self, ami: str) -> Path:
        """Return the files of a stored AMI."""
        return Path(self.environment["NOMAD_TESTKIT_STATE"], "images", ami, "root")

    def boot(self, ami: str, *options: str) -> subprocess.CompletedProcess[str]:
        """Run the suite `boot` on the smallest cluster."""
        return self.suite(f"--nomad-ami={ami}", "--nomad-servers=1", "--nomad-clients=1", *options)

    def suite(self, *options: str) -> subprocess.CompletedProcess[str]:
        """Run the suite `boot`."""
        done = self._python(
            "pytest", "--pyargs", "nomad_testkit.suite", "-m", "boot", "-p", "no:cacheprovider", *options
        )
        print(done.stdout, done.stderr)
        return done

    def _python(self, *module: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", *module]
        return subprocess.run(
            command, cwd=self.folder, env=self.environment, capture_output=True, text=True, check=False
        )
