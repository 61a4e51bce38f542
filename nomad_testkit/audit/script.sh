# The functions of an audit. script.py sets their variables, defines `probes` and `agents`, and calls `audit`.
# Each function prints sections: the byte 036, a name, a line feed, and text.
export LC_ALL=C PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin
exec 2>/dev/null
section() { printf '\036%s\n' "$1"; }
patiently() { timeout $seconds "$@" || { s=$?; [ $s = 124 ] && timeout $more_seconds "$@" || return $s; }; }
unreachables() {
  while read -r kind _ _ _ count _; do [ $kind != Icmp: ] || last=$count; done < /proc/net/snmp; echo $last
}
probe() {  # name, address, port; a closed port refuses with a reset, and a firewall usually with ICMP
  before=$(unreachables)
  out=$(patiently bash -c 'echo started; exec 3<>/dev/tcp/$0/$1 && echo open' "$2" "$3" 2>&1)
  [ "$(unreachables)" = "$before" ] || out="icmp $out"
  printf '\036%s\n%s\n' "$1" "$out"
}
resolve() {  # the C library's status; after a failure, also that of systemd-resolved, unless asking would start it
  out=$(patiently getent hosts "$2"); status=$?
  printf '\036%s\n%s\n' "$1" $status
  [ $status = 2 ] && systemctl -q is-active systemd-resolved || return 0
  out=$(timeout $seconds resolvectl query "$2"); printf '\036%s\n%s\n' "$1 by systemd-resolved" "$?"
}
as() { chroot --userspec="$1" --groups="${2:-${1#*:}}" / sh -c 'cd "$0"; shift 3; exec "$@"' "$3" "$@" </dev/null; }
has_secret() { grep -aoE -e "$secret" | grep -qvE -e "$sample"; }
with_secret() { while IFS= read -r file; do has_secret < "$file" && echo "$file"; done; }
as_nobody() { as "$(id -u nobody):$(id -g nobody)" "" / "$@"; }
as_agent() {
  as "$(stat -c %u:%g /proc/$pid)" "$(sed -n 's/^Groups:\s*//p' /proc/$pid/status | xargs | tr ' ' ,)" \
    "$(readlink /proc/$pid/cwd)" "$@"
}
secrets() {  # each file with a secret that nobody can read; again after `used` if the agent's environment has it
  found=$(as_nobody grep -lsE -e "$secret" -- "$@"); [ $? -lt 125 ] || echo unchecked
  echo "$found" | with_secret | while IFS= read -r file; do
    echo "$file"
    grep -aoE -e "$secret" "$file" | grep -oE '[A-Za-z0-9+/=-]{20,}$' | grep -qaFf - /proc/$pid/environ &&
      echo "used $file"
  done
}
boots() (  # a unit, and those that it was reached from: whether systemd's graph leads to it from the default target
  case $1 in multi-user.target|default.target|"$(systemctl get-default)") exit 0;; esac
  case " $2 " in *" $1 "*) exit 1;; esac
  # The loaded graph lacks the links that are newer than the last reload, and has those in /run, which do not last.
  for link in /etc/systemd/system/*.*/"$1" /usr/lib/systemd/system/*.*/"$1" /lib/systemd/system/*.*/"$1" \
    /run/systemd/generator*/*.*/"$1"; do
    [ -L "$link" ] && other=${link%.*/*} && boots "${other##*/}" "$2 $1" && exit 0
  done
  for other in $(systemctl show -p WantedBy,RequiredBy,UpheldBy,BoundBy -- "$1" | cut -d= -f2-); do
    systemctl cat -- "$other" | grep -qF "${1%@*}" && boots "$other" "$2 $1" && exit 0
  done
  for other in $(systemctl show -p TriggeredBy -- "$1" | cut -d= -f2-); do boots "$other" "$2 $1" && exit 0; done
  exit 1
)
with_scripts() {  # the commands on standard input and the scripts that they name, without comments
  commands=$(cat)
  { echo "$commands"; echo "$commands" | grep -oE '/[^ ;"'\'']+' | sort -u | while read -r one; do
    case $one in /proc/*|/sys/*) ;; *) [ ! -f "$one" ] || grep -hI -m 2000 . "$one";; esac
  done; } | grep -vE '^\s*#'
}
at_boot() {  # a unit: `graph`, or else the files that may start it
  boots "$1" && echo graph ||
    grep -rlsE "^[^#]*(systemctl.* (start|--now).* ${1%.service}|service ${1%.service} start)" /etc/rc.local \
      /etc/crontab /etc/cron.d /var/spool/cron /var/lib/cloud/scripts/per-boot /etc/systemd/system /usr/local/*bin
}
conditions() {  # a unit: its conditions, without those that systemd ignores for their name or their section
  systemctl cat -- "$1" | sed -nE '/^\s*\[/h; G; s/^\s*((Condition|Assert)\w*)\s*=\s*(.*)\n\s*\[Unit\]\s*$/\1=\3/p' |
    grep -v % | while read -r one; do
      systemd-analyze condition "$one" 2>&1 | grep -q '^Cannot parse' || printf '%s\n' "$one"
    done
}
validate() {  # the configuration's paths
  flags=" $(tr '\0' ' ' < /proc/$pid/cmdline | sed -E 's/ --/ -/g; s/(-server|-client|-dev)=(true|1|t)\b/\1/g')"; json=
  case $flags in *-data-dir*|*\ -dev\ *) json='"data_dir": "/nonexistent",';; esac
  if [ $name = consul ]; then
    case $flags in *\ -bind*|*\ -advertise*) json="$json \"bind_addr\": \"127.0.0.1\",";; esac
    case $flags in *\ -server\ *) json="$json \"server\": true,";; esac
    command="validate $(echo "$flags" | grep -oE -- '-config-format[ =][a-z]+')"
  else
    case $flags in *\ -server\ *) json="$json \"server\": {\"enabled\": true},";; esac
    case $flags in *\ -client\ *) json="$json \"client\": {\"enabled\": true},";; esac
    command="config validate"
  fi
  file=$(mktemp -p /tmp --suffix=.json) || return
  trap 'rm -f "$file"' EXIT; trap exit HUP PIPE TERM
  echo "{${json%,}}" > "$file"; chmod 644 "$file"
  out=$(as_agent "$binary" $command "$file" "$@" 2>&1)
  status=$?; section $name.validate; printf '%s\n%s\n' $status "$out"
}
scheduled() {  # the commands of the timers and cron jobs that did not come with the distribution
  systemctl list-units --type=timer --state=active --plain --no-legend | while read -r timer _; do
    case $timer in
      apt-*|dnf*|dpkg-*|e2scrub*|fstrim*|fwupd*|logrotate*|man-db*|motd*|sysstat*|systemd-*) continue;;
    esac
    systemctl show -p ExecStart,ExecStartPost -- "$(systemctl show -p Unit -- "$timer" | cut -d= -f2-)" | cut -d= -f2-
  done
  grep -rhsE '^\s*[0-9*@]' /etc/cron.d /var/spool/cron /etc/crontab | grep -vE 'e2scrub|run-parts|debian-sa1'
  grep -rlsiE 'cert|\.pem' /etc/cron.hourly /etc/cron.daily /etc/cron.weekly
}
agent() (  # name, unit, binary, data directory, process id, then the configuration's paths
  name=$1 unit=$2 binary=$3 data=$4 pid=$5; shift 5
  if [ -n "$unit" ]; then
    shown=$(systemctl show -p "$properties" -- "$unit"); section $name.unit; echo "$shown"
    section $name.boot; at_boot "$unit"
    section $name.conditions
    conditions "$unit" | xargs -r -d '\n' systemd-analyze condition 2>&1
    section $name.required
    echo "$shown" | sed -nE 's/^(Requires|BindsTo)=//p' | tr ' ' '\n' | grep '\.service$' |
      xargs -r systemctl show -p Id,LoadState --
    section $name.after  # what the units before it are ordered after
    echo "$shown" | sed -n 's/^After=//p' | tr ' ' '\n' | grep -E '\.(service|target)$' |
      xargs -r systemctl show -p After -- | cut -d= -f2-
    section $name.stop
    echo "$shown" | sed -nE 's/^ExecStop=.*argv\[\]=(.*) ; ignore_errors.*/\1/p' | with_scripts |
      grep -oE "$stopping" | sort -u
  fi
  if [ -d /proc/$pid ]; then
    cd /proc/$pid/cwd; exe=$(readlink /proc/$pid/exe); binary=${exe% (deleted)}
    section $name.binary; echo "$exe"
    section $name.uid; stat -c %u /proc/$pid
    section $name.limits; grep -h 'open files' /proc/$pid/limits /proc/1/limits
    section $name.arguments
    tr '\0' ' ' < /proc/$pid/cmdline | has_secret && as_nobody test -r /proc/$pid/cmdline && echo secret
    section $name.output
    for one in /proc/$pid/fd/1 /proc/$pid/fd/2; do [ ! -f $one ] || readlink $one; done
    section $name.changes  # the uptime, the time, the start of the process in ticks, and each file's mtime and ctime
    echo $(cut -d ' ' -f 1 /proc/uptime) $(date +%s.%N) $(sed 's/.*) //' /proc/$pid/stat | cut -d ' ' -f 20)
    [ $# = 0 ] || find -L "$@" -maxdepth 1 -printf '%T@ %C@ %p\n'
    section $name.udp
    [ -z "$rules" ] || journalctl -q _PID=$pid --since -2min -n 5000 -o cat | grep -c 'UDP probes failed'
    section $name.unreadable
    echo "$needed" | while IFS= read -r path; do
      [ ! -f "$path" ] || { as_agent test -r "$path"; [ $? != 1 ]; } || echo "$path"
    done
    [ $# = 0 ] || (validate "$@")
  fi
  more=$([ -z "$unit" ] || systemctl show -p FragmentPath,DropInPaths,EnvironmentFiles,ExecStart -- "$unit")
  section $name.missing
  required='s/^EnvironmentFiles?=(\S+) \(ignore_errors=no.*/\1/p; s/^ExecStart=\{ path=(\/\S+).*/\1/p'
  for path in $(echo "$more" | sed -nE "$required"); do
    [ -e "$path" ] || echo "$path"
  done
  printf '%s\n' "$@" "$needed" | while IFS= read -r path; do  # its unit may give the agent other mounts
    [ -z "$path" ] || [ -e "$path" ] || [ -e "/proc/$pid/root/$path" ] || echo "$path"
  done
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
  section $name.real  # each file that it loads, and after a tab where its links lead
  for path in $needed $([ $# = 0 ] || find -L "$@" -maxdepth 1 -type f); do
    printf '%s\t%s\n' "$path" "$(realpath -- "$path")"
  done
  section $name.writable
  loaded=$(find -L "$@" $own "$binary" -maxdepth 0 \( -type f -o -type d \)
    [ $# = 0 ] || find -L "$@" -maxdepth 1 -type f \( -name '*.hcl' -o -name '*.json' \))
  parents=$([ -z "$loaded" ] || find -L $(dirname -- $loaded) -maxdepth 0 ! -perm -1000)
  as_nobody sh -c 'for one; do [ ! -w "$one" ] || echo "$one"; done' sh $loaded $parents || echo unchecked
  section $name.certificates
  for path in $certificates; do
    find -L "$(realpath -- "$path")" -maxdepth 1 -type f | while read -r one; do
      echo "file $one"; sed -n '/^-----BEGIN CERTIFICATE/,/^-----END CERTIFICATE/p' "$one" | head -n 400
    done
  done
  unset IFS; set +f
  section $name.renewed  # the certificates that a timer or a cron job names
  [ -z "$certificates" ] || scheduled | with_scripts | grep -oF "$certificates" | sort -u
  section $name.watched  # those that another running service names
  [ -z "$certificates" ] || systemctl list-units --type=service --state=running --plain --no-legend | cut -d ' ' -f 1 |
    grep -vxF "$unit" | xargs -r systemctl show -p ExecStart -- | cut -d= -f2- | with_scripts |
      grep -oF "$certificates"
  if [ -d "$data" ]; then
    for one in "$data/raft" "$data/server/raft" "$data/client"; do  # a link or a mount may lead the state elsewhere
      [ ! -d "$one" ] || [ "$(stat -Lc %m "$one/")" = "$(stat -Lc %m "$data/")" ] || data=$one
    done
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
  section firewall; echo "$rules"
  section renewer; pidof vault consul-template step certbot
  section scheduled; scheduled | grep -c .
  section docker; systemctl is-active docker.service && { section docker.boot; at_boot docker.service; }
  section drain
  grep -hsE '^\s*Exec(Start|Stop|StopPost)\s*=' /etc/systemd/system/*.service /etc/systemd/system/*.d/*.conf |
    with_scripts | grep -cE 'node[ -]drain.* --?enable|/v1/node/.*/drain'
  section rotated; command -v logrotate >/dev/null && grep -rhE '^\s*"?/' /etc/logrotate.conf /etc/logrotate.d
  section ephemeral; cat /proc/sys/net/ipv4/ip_local_port_range /proc/sys/net/ipv4/ip_local_reserved_ports
  section forwarders
  grep -rsE '^\s*(Domains\s*=|server\s*=\s*/|name:|zone\s)' /etc/systemd/resolved.conf* /etc/dnsmasq.conf \
    /etc/dnsmasq.d /etc/unbound /etc/bind /etc/named.conf | head -n 200
  ! systemctl -q is-active systemd-resolved || timeout $more_seconds resolvectl domain | sed 's/^/systemd-resolved:/'
  section forwarders.stopped
  for one in systemd-resolved dnsmasq unbound named; do pidof $one >/dev/null; [ $? != 1 ] || echo $one; done
  section user-data; grep -rlsE -e "$secret" /var/lib/cloud/instance/user-data.txt /var/lib/cloud/instance/scripts |
    with_secret
  section synchronized; [ -e /run/systemd/container ] || timedatectl show -p NTPSynchronized --value
  section upgrades
  if command -v unattended-upgrade >/dev/null; then apt-config dump | grep -E '^(APT::Periodic|Unattended-Upgrade)'; fi
  grep -hsE '^\s*(apply_updates|upgrade_type|reboot)\s*=' /etc/dnf/automatic.conf
  section end
}
firewall() {
  rules=$( { nft list ruleset; iptables-save; } | grep -iE '^table|chain|drop|reject|accept' | head -n 4000)
  echo "$rules" | grep -qiE 'drop|reject' || rules=
}
audit() {
  # The probes wait while the rest runs; their output follows it, so that sections do not interleave.
  { waited=$(probes & { firewall; agents; host; } >&3; wait); } 3>&1
  echo "$waited"
}
