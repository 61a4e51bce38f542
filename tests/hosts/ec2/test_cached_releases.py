"""An install script that knows only the release site, on a host that does not reach it."""

from nomad_testkit.amis.build import launched
from nomad_testkit.downloads import base_image
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.settings import Settings
from nomad_testkit.targets import open_target

INSTALL = """\
set -eu
cd "$(mktemp -d)"
install_release() {  # AGENT VERSION
    url=https://releases.hashicorp.com/$1/$2/$1_$2
    curl --fail --silent --show-error --remote-name "${url}_linux_$ARCH.zip" --remote-name "${url}_SHA256SUMS"
    sha256sum --check --ignore-missing "$1_$2_SHA256SUMS" >&2
    python3 -m zipfile --extract "$1_$2_linux_$ARCH.zip" .
    install "$1" /usr/local/bin
    "$1" version | head -n 1
}
"""


def test_a_script_installs_the_agents_from_the_cache() -> None:
    settings = Settings.load(options={"nomad_cached_releases": "true", "nomad_timeout": "300"})
    consul, nomad = settings.consul_version, settings.nomad_version
    with open_target(settings, progress=print) as target:
        named = [{"Name": "name", "Values": [base_image.NAME]}]
        (image,) = target.client("ec2").describe_images(Filters=named)["Images"]
        with launched(settings, image["ImageId"], ssh_user="admin", target=target, progress=print) as host:
            each = f"ARCH={machine_architecture()}; install_release consul {consul}; install_release nomad {nomad}"
            said = host.run(INSTALL + each, sudo=True).stdout
            assert said.splitlines() == [f"Consul v{consul}", f"Nomad v{nomad}"]
            other = host.run("curl -sS https://releases.hashicorp.com/consul/0.1.0/consul_0.1.0_SHA256SUMS").stdout
            assert f"consul/{consul}/" in other  # what there is
