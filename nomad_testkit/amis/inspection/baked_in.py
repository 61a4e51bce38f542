"""Find identities and secrets that every host of an image would share.

Files are searched on the host, and only their paths leave it; but the agents' configuration is read here.
"""

import re
import shlex
from collections.abc import Sequence
from fnmatch import fnmatch

from nomad_testkit.agents.configuration import read_files, values_in
from nomad_testkit.amis.inspection.configuration import config_files, unit_files
from nomad_testkit.amis.inspection.defects import PACKER_KEY, Defect
from nomad_testkit.cluster.host import Host
from nomad_testkit.ec2.machines.container_storage import STORAGE
from nomad_testkit.errors import HostError
from nomad_testkit.examples.login_key import public_line
from nomad_testkit.files.scripts import script
from nomad_testkit.redaction.formats import IMAGE, SAMPLES, UUID, formats

SEARCH_SECONDS = 300.0
"""For a search of the whole disk: a new EBS volume fetches each block from its snapshot."""
_MOUNTS = "df --local --output=target -x tmpfs -x devtmpfs -x squashfs | grep ^/"
_DISKS = f"$({{ echo /; {_MOUNTS}; }} | grep -vxF /{STORAGE} | sort -u)"
"""Without an embedded host's container images: their keys and state are not the host's."""
_CONTROL = "/etc/passwd"
"""Every search must find this file, which proves that it has run."""

STATE = {
    "*/node-id": "a node id",
    "*/client/client-id": "a node id",
    "*/client/secret-id": "a client's secret id",
    "*/client/state.db": "a client's state",
    "*/raft/raft.db": "Raft state",
    "*/raft/peers.*": "Raft state",
    "*/raft/wal/*": "Raft state",
    "*/raft/snapshots/*/state.bin": "Raft state",
    "*/serf/local.snapshot": "the members of a cluster",
    "*/serf/remote.snapshot": "the members of a cluster",
    "*/server/serf/snapshot": "the members of a cluster",
    "*/serf/*.keyring": "a gossip key",
    "*/server/serf.keyring": "a gossip key",
    "*/keystore/*.nks.json": "a root key",
    "*/acl-tokens.json": "a token",
}
"""What the agents write to their data directories. The whole disk is searched: user data may choose the directory."""
NO_SECRETS = ("a node id", "the members of a cluster")

_SECRETS = formats(IMAGE)
SEARCHED = ("/etc", "/home", "/opt", "/root", "/srv", "/tmp", "/usr/local", "/var/lib/cloud", "/var/log", "/var/tmp")  # noqa: S108
LIBRARIES = ("site-packages", "dist-packages", "node_modules", "gems", "awscli", "testdata", "*_test.go")
"""Other people's code, whose tests and manuals have keys."""
HARMLESS = ("/etc/ssh/ssh_host_*_key", "*/ssl-cert-snakeoil.key", "*/go/src/crypto/*")
"""Host keys have their own test. Nothing trusts the key of Debian's package ssl-cert, or those in Go's source."""

_SETTINGS = {
    "a node id": (r"\bnode_id$", UUID),
    "a token": (r"\b(tokens\.|(token|replication_token|acl_[a-z_]*token)$)", "(?!true$|false$)[^$<{%@_A-Z].*"),
}
"""The path and the value of a setting in an agent's configuration. A token does not begin like a placeholder."""
_PACKER = re.compile(r"packer_[\w-]+")
"""The name of a temporary key pair: Packer's own, or the one that a run gives it."""


def agent_state(host: Host, launched: float) -> list[Defect]:
    """List the node ids, Raft state and keyrings that came with the image. Raise HostError."""
    patterns = " -o ".join(f"-path {shlex.quote(pattern)}" for pattern in STATE)
    files = from_image(host, launched, _find(host, _DISKS, f"\\( {patterns} \\)"), born=True)
    found = [(path, next(what for at, what in STATE.items() if fnmatch(path, at))) for path in files]
    units = [agent.unit for agent in host.agents.values() if agent.unit]
    option = f'systemctl cat "$file" | grep -qE -e {shlex.quote(f"-node-id[= ]{UUID}")}'
    found += [(unit, "a node id") for unit in _filter(host, units, option)]
    found += _in_settings(host, launched, "a node id")
    return [Defect("ami-agent-state", f"{path} has {what}", path, what not in NO_SECRETS) for path, what in found]


def secrets(host: Host, launched: float) -> list[Defect]:
    """List the files of the image that have a private key, a gossip key, a token or a credential. Raise HostError."""
    agents = host.agents.values()
    own = [path for agent in agents for path in (*agent.config_paths, agent.data_dir) if path]
    if units := [agent.unit for agent in agents if agent.unit]:
        own += unit_files(host, units)
    skipped = " -o ".join(f"-name {shlex.quote(name)}" for name in LIBRARIES)
    grep = f"env LC_ALL=C grep -IlE {shlex.quote('|'.join(_SECRETS.values()))}"
    search = f"\\( {skipped} \\) -prune -o -type f -size -4096k -exec {grep} {{}} +"
    files = from_image(host, launched, _find(host, shlex.join([*SEARCHED, *own]), search, prints=True))
    files = [path for path in files if not any(fnmatch(path, harmless) for harmless in HARMLESS)]
    found = _in_settings(host, launched, "a token")
    for what, pattern in _SECRETS.items():
        test = f'grep -ohE {shlex.quote(pattern)} "$file" | grep -qvE {shlex.quote(SAMPLES[IMAGE])}'
        found += [(path, what) for path in _filter(host, files, test)]
    return [Defect("ami-secret", f"{path} has {what}", path, is_secret=True) for path, what in sorted(set(found))]


def authorized_keys(host: Host) -> list[Defect]:
    """List the SSH keys that may log in, other than that of the run and certificate authorities. Raise HostError."""
    own = public_line(host.ssh.key_path).split()[1]
    names = "\\( -name authorized_keys -o -name authorized_keys2 -o -path '*/ssh/authorized_keys*/*' \\)"
    found = []
    for path in _find(host, _DISKS, names):
        for number, line in enumerate(host.read(path, sudo=True).splitlines(), 1):
            # A quoted option may hold a secret, and a word that begins like the type of a key.
            key = re.search(r"(?:ssh|ecdsa|sk)-\S+ +(\S+) *(.*)", re.sub(r'="(?:[^"\\]|\\.)*"', "", line))
            # cloud-init adds the run's key for root too, with a command that refuses logins.
            if key and own not in line and not line.lstrip().startswith("#") and "cert-authority" not in line:
                owner = key[2].strip()
                text = f"{path}:{number} has the key of {owner or 'an unnamed owner'}"
                if _PACKER.fullmatch(owner):
                    found.append(Defect(PACKER_KEY, text))
                else:
                    found.append(Defect("ami-authorized-key", text, owner or key[1][-12:]))
    return found


def from_image(host: Host, launched: float, paths: Sequence[str], *, born: bool = False) -> list[str]:
    """Select the files that have content from before the launch, in seconds since 1970.

    With `born`, a file that was changed since then counts too, if its file system knows that it was created before.
    That suits a database, but not a placeholder that is filled in at boot.
    """
    before = f"-lt {int(launched)}"
    times = f'set -- $(stat -L -c "%Y {"%W" if born else 0}" "$file")'
    return _filter(host, paths, f'[ -s "$file" ] && {times} && {{ [ $1 {before} ] || [ $2 -gt 0 -a $2 {before} ]; }}')


def _find(host: Host, roots: str, expression: str, *, prints: bool = False) -> list[str]:
    """List the regular files below some roots that match an expression of find(1), or those that it `prints`."""
    action = "" if prints else "-type f -print"
    command = f"find -H {roots} -xdev -path {_CONTROL} -print -o {expression} {action}"
    result = host.run(command, sudo=True, check=False, timeout=SEARCH_SECONDS)
    paths = set(result.stdout.splitlines())
    # A root may be absent, and a file may vanish meanwhile.
    errors = [line for line in result.stderr.splitlines() if re.match("(find|grep|env): ", line)]
    if _CONTROL not in paths or any("No such file" not in line for line in errors):
        raise HostError(f"{host}: expected to search the disk with find and grep, found: {result.stderr[-500:]}")
    return sorted(paths - {_CONTROL})


def _filter(host: Host, paths: Sequence[str], test: str) -> list[str]:
    """Select the paths for which a shell command succeeds, which finds each in $file."""
    if not paths:
        return []
    values = f"test={shlex.quote(test)}\nset -- {shlex.join(paths)}\n"
    command = values + script(__file__, "select_paths.sh")
    return host.run(command, sudo=True, timeout=SEARCH_SECONDS).stdout.splitlines()


def _in_settings(host: Host, launched: float, what: str) -> list[tuple[str, str]]:
    files = from_image(host, launched, [path for agent in host.agents.values() for path in config_files(host, agent)])
    return [(path, what) for path, text in read_files(host.ssh, files).items() if has_setting(text, what)]


def has_setting(text: str, what: str) -> bool:
    """Return whether an agent's configuration has ``a node id`` or ``a token``."""
    name, form = _SETTINGS[what]
    return any(re.search(name, key) and re.fullmatch(form, value) for key, value in values_in(text))
