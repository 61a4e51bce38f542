"""Plain releases of Debian and Ubuntu, made by mmdebstrap, and what their hosts have to do."""

import hashlib
import os
import re
import subprocess
from pathlib import Path

import requests

from nomad_testkit import Host

UBUNTU_KEYS = "pool/main/u/ubuntu-keyring/ubuntu-keyring_2023.11.28.1_all.deb"
UBUNTU_KEYS_SHA256 = "36de43b15853ccae0028e9a767613770c704833f82586f28eb262f0311adb8a8"
PACKAGES = (
    *("ca-certificates", "cloud-init", "curl", "dbus", "iproute2", "locales", "openssh-server", "procps", "python3"),
    *("sudo", "systemd", "systemd-sysv", "udev"),
)
# By default cloud-init needs en_US.UTF-8, which Debian does not generate.
LOCALE = 'echo "locale: C.UTF-8" > "$1/etc/cloud/cloud.cfg.d/10_locale.cfg"'


def made_by_mmdebstrap(release: str, archive: Path, *packages: str, hook: str = LOCALE) -> Path:
    """Make the root of a release as a tar."""
    include = ",".join((*PACKAGES, *packages))
    options = ["--mode=root", "--variant=minbase", f"--include={include}", f"--customize-hook={hook}"]
    mirror = []
    if release == "noble":
        ubuntu = ubuntu_mirror()
        keys = ubuntu_keys(ubuntu, archive.with_name("keys"))
        mirror = [f"deb [signed-by={keys}] {ubuntu} {release} main universe"]
        options.append('--aptopt=APT::Sandbox::User "root"')  # nobody else can read the folder of the keys
    command = ["unshare", "--mount", "mmdebstrap", *options, release, str(archive), *mirror]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-2000:]
    return archive


def ubuntu_mirror() -> str:
    """Return TESTS_UBUNTU_MIRROR, or else the mirror that mmdebstrap would take, whose keys it lacks."""
    if named := os.environ.get("TESTS_UBUNTU_MIRROR"):
        return named
    command = ["mmdebstrap", "--simulate", "--verbose", "noble", os.devnull]
    said = subprocess.run(command, capture_output=True, text=True, check=False).stderr
    found = re.search(r"(\S+) noble InRelease", said)
    assert found, f"expected the mirror of Ubuntu in the output of mmdebstrap, found {said[-2000:]}"
    return found[1]


def ubuntu_keys(mirror: str, folder: Path) -> Path:
    """Unpack the keys of Ubuntu's archive, which Debian does not have."""
    answer = requests.get(f"{mirror}/{UBUNTU_KEYS}", timeout=60)
    assert hashlib.sha256(answer.content).hexdigest() == UBUNTU_KEYS_SHA256, answer
    package = folder.with_suffix(".deb")
    package.write_bytes(answer.content)
    subprocess.run(["dpkg-deb", "--extract", package, folder], check=True)
    return folder / "usr/share/keyrings/ubuntu-archive-keyring.gpg"


def has_booted(host: Host, *may_fail: str) -> None:
    """Assert that an instance works as on EC2, except for these units."""
    status = host.run("cloud-init status --long", check=False).stdout
    assert "status: done" in status, status
    assert "Ec2" in status, status
    failed = host.run("systemctl --failed --no-legend --plain").stdout.splitlines()
    assert [line for line in failed if not line.startswith(may_fail)] == []
    # This needs the resolver and the cloud's certificate.
    assert "MissingAuthenticationToken" in host.run("curl -sS https://ec2.us-east-1.amazonaws.com/").stdout
    host.run("test ! -d /sys/fs/cgroup/memory || mkdir /sys/fs/cgroup/memory/mine", sudo=True)
