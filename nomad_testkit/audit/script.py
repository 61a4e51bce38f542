"""The one shell script that an audit runs on each host. It needs no Python there, and prints no secret.

It writes nothing but a temporary file, which supplies an agent's command line options to the validator.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from nomad_testkit.agents.agent import Agent
from nomad_testkit.redaction.formats import AUDIT, SAMPLES, formats

_SECONDS = {"seconds": "2", "more_seconds": "8"}
"""For a connection or a lookup, and for a second attempt: a busy host must not look like a firewall."""
_PROPERTIES = (
    "Id,LoadState,ActiveState,UnitFileState,MainPID,Restart,StartLimitBurst,StartLimitIntervalUSec,KillMode,KillSignal,"
    "TimeoutStopUSec,Requires,BindsTo,PartOf,NeedDaemonReload,LimitNOFILE,LimitNPROC,TasksMax,MemoryMax,User,"
    "DynamicUser,RuntimeMaxUSec,ExecStop"
)
_SECRETS = {"secret": "|".join(formats(AUDIT).values()), "sample": SAMPLES[AUDIT]}
_UNIT_FILES = (
    "systemd-timesyncd.service chrony*.service ntp*.service openntpd.service apt-daily-upgrade.timer "
    "dnf*-automatic*.timer docker.service docker.socket"
)

# Each function prints sections: the byte 036, a name, a line feed, and text.
_FUNCTIONS = r"""
export LC_ALL=C PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin
exec 2>/dev/null
section() { printf '\036%s\n' "$1"; }
patiently() { timeout $seconds "$@" || { s=$?; [ $s = 124 ] && timeout $more_seconds "$@" || return $s; }; }
probe() {  # name, address, port
  out=$(patiently bash -c 'echo started; exec 3<>/dev/tcp/$0/$1 && echo open' "$2" "$3" 2>&1)
  printf '\036%s\n%s\n' "$1" "$out"
}
resolve() { out=$(patiently getent hosts "$2"); printf '\036%s\n%s\n' "$1" "$?"; }
as() { chroot --userspec="$1" --groups="${2:-${1#*:}}" / sh -c 'cd "$0"; shift 3; exec "$@"' "$3" "$@" </dev/null; }
has_secret() { grep -aoE -e "$secret" | grep -qvE -e "$sample"; }
with_secret() { while IFS= read -r file; do has_secret < "$file" && echo "$file"; done; }
secrets() {
  found=$(as "$(id -u nobody):$(id -g nobody)" "" / grep -lsE -e "$secret" -- "$@"); [ $? -lt 125 ] || echo unchecked
  echo "$found" | with_secret
}
validate() {  # the configuration's paths
  flags=" $(tr '\0' ' ' < /proc/$pid/cmdline)"; json=
  case $flags in *-data-dir*) json='"data_dir": "/nonexistent",';; esac
  if [ $name = consul ]; then
    case $flags in *\ -bind*|*\ -advertise*) json="$json \"bind_addr\": \"127.0.0.1\",";; esac
    case $flags in *\ -server\ *|*\ -server=true*) json="$json \"server\": true,";; esac
    command="validate $(echo "$flags" | grep -oE -- '-config-format[ =][a-z]+')"
  else
    case $flags in *\ -server\ *) json="$json \"server\": {\"enabled\": true},";; esac
    case $flags in *\ -client\ *) json="$json \"client\": {\"enabled\": true},";; esac
    command="config validate"
  fi
  file=$(mktemp -p /tmp --suffix=.json) || return
  trap 'rm -f "$file"' EXIT; trap exit HUP PIPE TERM
  echo "{${json%,}}" > "$file"; chmod 644 "$file"
  user=$(stat -c %u:%g /proc/$pid); groups=$(sed -n 's/^Groups:\s*//p' /proc/$pid/status | xargs | tr ' ' ,)
  out=$(as $user "$groups" "$(readlink /proc/$pid/cwd)" "$binary" $command "$file" "$@" 2>&1)
  status=$?; section $name.validate; printf '%s\n%s\n' $status "$out"
}
agent() (  # name, unit, binary, data directory, process id, then the configuration's paths
  name=$1 unit=$2 binary=$3 data=$4 pid=$5; shift 5
  if [ -n "$unit" ]; then
    shown=$(systemctl show -p "$properties" -- "$unit"); section $name.unit; echo "$shown"
    section $name.wanted  # another unit may start it at boot
    case $shown in *UnitFileState=disabled*|*UnitFileState=static*)
      ls /usr/lib/systemd/system/*.wants/"$unit"
      for other in $(systemctl show -p WantedBy,RequiredBy --value -- "$unit"); do
        case $other in *.service) [ "$(systemctl is-enabled -- "$other")" != enabled ] || echo "$other";; esac
      done;;
    esac
  fi
  if [ -d /proc/$pid ]; then
    cd /proc/$pid/cwd; exe=$(readlink /proc/$pid/exe); binary=${exe% (deleted)}
    section $name.binary; echo "$exe"
    section $name.uid; stat -c %u /proc/$pid
    section $name.limits; grep -h 'open files' /proc/$pid/limits /proc/1/limits
    section $name.arguments; tr '\0' ' ' < /proc/$pid/cmdline | has_secret && echo secret
    [ $# = 0 ] || (validate "$@")
  fi
  more=$([ -z "$unit" ] || systemctl show -p FragmentPath,DropInPaths,EnvironmentFiles,ExecStart -- "$unit")
  section $name.missing
  required='s/^EnvironmentFiles?=(\S+) \(ignore_errors=no.*/\1/p; s/^ExecStart=\{ path=(\/\S+).*/\1/p'
  for path in $(echo "$more" | sed -nE "$required"); do
    [ -e "$path" ] || echo "$path"
  done
  for path; do [ -e "$path" ] || echo "$path"; done
  echo "$needed" | while IFS= read -r path; do [ -z "$path" ] || [ -e "$path" ] || echo "$path"; done
  section $name.paths; [ $# = 0 ] || realpath -m -- "$@"
  own=$(echo "$more" | grep -v ^ExecStart | grep -oE '/[^ ]+')
  files=$( {
    [ $# = 0 ] || find -L "$@" -maxdepth 2 -type f
    ls -d /etc/environment /etc/profile.d/* /var/log/user-data.log /var/log/cloud-init-output.log
    echo "$own"; echo "$keys"
  } | grep . | xargs -r -d '\n' realpath -- | sort -u)
  IFS='
'
  set -f
  section $name.readable; [ -z "$files" ] || secrets $files
  section $name.writable; find -L "$@" $own "$binary" -maxdepth 1 -perm -0002 ! -perm -1000 \( -type f -o -type d \)
  section $name.certificates
  for path in $certificates; do
    find -L "$(realpath -- "$path")" -maxdepth 1 -type f | while read -r one; do
      echo "file $one"; sed -n '/^-----BEGIN CERTIFICATE/,/^-----END CERTIFICATE/p' "$one" | head -n 400
    done
  done
  unset IFS; set +f
  if [ -d "$data" ]; then
    section $name.data; realpath "$data"
    mount=$(findmnt -rn -o TARGET,FSTYPE,SOURCE -T "$data" | tail -n 1); echo "$mount"
    mount=${mount%% *}
    if [ "$mount" = / ] || findmnt --fstab -M "$mount" >/dev/null ||
      systemctl -q is-enabled -- "$(systemd-escape -p --suffix=mount "$mount")"; then echo at-boot; fi
    section $name.disk; df --output=pcent,avail,ipcent -k "$data" | tail -n 1
  fi
)
host() {
  section clock; date +%s
  section container; cat /run/systemd/container
  section memory; sed -n 's/^MemTotal: *//p' /proc/meminfo
  section root-disk; df --output=pcent,avail,ipcent -k / | tail -n 1
  section failed; systemctl list-units --state=failed,auto-restart --plain --no-legend
  section unit-files; systemctl list-unit-files --no-legend $unit_files
  rules=$( { nft list ruleset; iptables-save; } | grep -iE 'drop|reject|dport.*accept' | head -n 2000)
  section firewall; echo "$rules"
  section renewer; pidof vault consul-template step certbot
  section udp; [ -z "$rules" ] || journalctl -q --since -2min -n 5000 -o cat | grep -c 'UDP probes failed'
  section docker; systemctl is-active docker.service
  section drain; grep -lsiE '^\s*Exec.*drain' /etc/systemd/system/*.service /etc/systemd/system/*.d/*.conf
  section user-data; grep -rlsE -e "$secret" /var/lib/cloud/instance/user-data.txt /var/lib/cloud/instance/scripts |
    with_secret
  section synchronized; [ -e /run/systemd/container ] || timedatectl show -p NTPSynchronized --value
  section upgrades
  if command -v unattended-upgrade >/dev/null; then apt-config dump | grep -E '^(APT::Periodic|Unattended-Upgrade)'; fi
  grep -hsE '^\s*(apply_updates|upgrade_type|reboot)\s*=' /etc/dnf/automatic.conf
  section end
}
"""


@dataclass(frozen=True, slots=True)
class Wanted:
    """What to look at of one agent; the paths are those that it reports."""

    agent: Agent
    data_dir: str = ""
    certificates: Sequence[str] = ()
    keys: Sequence[str] = ()
    needed: Sequence[str] = ()
    """Further paths without which it does not start."""
    configured_keys: Sequence[str] = ()
    """The private keys that its files name, whether it uses them or not; Consul's API hides them."""


def script(agents: Iterable[Wanted], probes: Iterable[tuple[str, int]], names: Iterable[str]) -> str:
    """Return the script that looks at some agents, connects to some addresses, and resolves some names."""
    values = {**_SECONDS, **_SECRETS, "properties": _PROPERTIES, "unit_files": _UNIT_FILES}
    waiting = [shlex.join(["probe", f"probe {address}:{port}", address, str(port)]) for address, port in probes]
    waiting += [shlex.join(["resolve", f"resolve {name}", name]) for name in names]
    looks = list(map(_look, agents))
    return "\n".join(
        [
            _assigned(**{name: [value] for name, value in values.items()}),
            _FUNCTIONS,
            # The probes wait while the rest runs; their output follows it, so that sections do not interleave.
            "{ waited=$( { " + "".join(f"{command} & " for command in waiting) + "wait; } &",
            "{",
            *looks,
            "host; } >&3; wait); } 3>&1",
            'echo "$waited"',
        ]
    )


def sections(output: str) -> dict[str, str]:
    """Split the script's output."""
    return {name: text.strip() for name, _, text in (part.partition("\n") for part in output.split("\x1e")[1:])}


def _look(wanted: Wanted) -> str:
    agent, needed = wanted.agent, [*wanted.certificates, *wanted.keys, *wanted.needed]
    words = ["agent", agent.name, agent.unit, agent.binary, wanted.data_dir, str(agent.pid), *agent.config_paths]
    keys = [*wanted.keys, *wanted.configured_keys]
    return f"{_assigned(certificates=wanted.certificates, keys=keys, needed=needed)}; {shlex.join(words)}"


def _assigned(**lists: Sequence[str]) -> str:
    return "; ".join(f"{name}={shlex.quote(chr(10).join(values))}" for name, values in lists.items())
