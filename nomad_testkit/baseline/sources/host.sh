# Prints what a baseline records of one host, in sections: the byte 036, a name, a line feed, and text. It only reads.
# $allocations has a line for each probe task, with its driver and its allocation's id; $names are looked up.
export LC_ALL=C PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin
exec 2>/dev/null

section() { printf '\036%s\n' "$1"; }

process() {  # a process id
  cat "/proc/$1/limits" "/proc/$1/status"
  echo "OomScoreAdjust: $(cat "/proc/$1/oom_score_adj")"
  echo "User: $(stat -c %U "/proc/$1")"
}

resolves() {  # the command that runs getent in the right place
  for name in $names; do
    # A second attempt, so that a busy host does not look like a broken resolver.
    timeout 3 "$@" getent ahostsv4 "$name" >/dev/null || timeout 8 "$@" getent ahostsv4 "$name" >/dev/null
    status=$?
    [ $status -ge 126 ] || echo "$name $status"
  done
}

task() {  # a driver and an allocation's id
  pid=$(grep -lz "^NOMAD_ALLOC_ID=$2\$" /proc/[0-9]*/environ | cut -d / -f 3 | sort -n | head -n 1)
  [ -n "$pid" ] || return
  root=/proc/$pid/root
  section "process $1"; process "$pid"
  section "variables $1"; sed -z 's/=..*/=set/' "/proc/$pid/environ" | tr '\0' '\n'
  section "files $1"
  # What even a minimal base image has: programs, accounts, the resolver's files, certificates and time zones.
  for path in /bin /sbin /lib /lib64 /usr /etc /tmp /dev/shm /etc/passwd /etc/hosts /etc/resolv.conf \
    /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /usr/share/zoneinfo/America; do
    [ ! -e "$root$path" ] && [ ! -L "$root$path" ] || echo "$path"
  done
  section "resolves $1"
  [ ! -x "$root/usr/bin/getent" ] || resolves nsenter --target "$pid" --net --mount --root
  # An absolute link would lead out of the task's root.
  file=$(readlink "$root/etc/resolv.conf"); case $file in /*) ;; *) file=/etc/resolv.conf;; esac
  section "resolver $1"; grep '^nameserver' "$root$file"
}

section clock; date +%s.%N
section container; cat /run/systemd/container

section units
units=$(systemctl list-units --all --type=service,timer,socket,path --plain --no-legend | cut -d ' ' -f 1)
properties=Id,LoadState,ActiveState,SubState,UnitFileState,FragmentPath,Transient,MainPID,NRestarts,TasksMax,MemoryMax
properties=$properties,Triggers,TriggeredBy,BusName,WantedBy,DropInPaths
# shellcheck disable=SC2086
shown=$(systemctl show -p $properties -- $units); echo "$shown"
section default-tasks; systemctl show -p DefaultTasksMax | cut -d= -f2-
for pid in 1 $(echo "$shown" | sed -n 's/^MainPID=\([1-9]\)/\1/p') $agents; do
  section "process $pid"; process "$pid"
done

# The team's own services, those that run containers, and any that is down.
for unit in $(echo "$shown" | awk -v RS= '
  /FragmentPath=\/(etc|usr\/local|opt)\/|Id=(docker|containerd)\.|ActiveState=failed|SubState=auto-restart/ {
    match($0, /(^|\n)Id=[^\n]*/); id = substr($0, RSTART, RLENGTH); sub(/.*Id=/, "", id); print id
  }'); do
  section "journal $unit"; journalctl -b -q --no-pager -o short-unix -n 200 -u "$unit" | tail -c 32768
  section "definition $unit"; systemctl cat -- "$unit"
done

# The team's directives may be in any unit that is enabled or runs, or that has a file which no package owns.
packaged=$({
  cat /var/lib/dpkg/info/*.list
  echo "$shown" | sed -nE 's/^(FragmentPath|DropInPaths)=//p' | xargs rpm -qfl
} | grep -F /systemd/system/ | sed -n 's|^/usr||; /^\//p' | sort -u)
section "packaged units"; echo "$packaged"
# shellcheck disable=SC2046
all=$(systemctl show --all -- $(printf '%s\n\n%s\n' "none $packaged" "$shown" | awk -v RS= '
  NR == 1 { for (i = 1; i <= NF; i++) { packaged[$i]; packaged["/usr" $i] }; next }
  {
    wanted = /UnitFileState=enabled|MainPID=[1-9]|TriggeredBy=[^\n]*\.timer/
    for (i = 1; i <= NF; i++) {
      if ($i ~ /^Id=/) id = substr($i, 4)
      path = $i; sub(/^[A-Za-z]*=/, "", path)
      if (path ~ /^\/(etc|usr|lib|opt)\// && !(path in packaged)) wanted = 1
    }
    if (wanted && /LoadState=loaded/) print id
  }') | sed -E '
  s/^(Exec(Start|Stop|Reload|Condition)[A-Za-z]*)=.+/\1=set/; t
  /^(Exec|SetCredential|StandardInputData|[A-Za-z]*Timestamp)/d')
section properties; printf '%s\n' "$all"
section defaults; systemctl show --all no-such-unit.service no-such-unit.timer
for file in $(printf '%s\n' "$all" | sed -nE 's/^(FragmentPath|DropInPaths)=//p'); do
  section "unit file $file"; cat "$file"
done
for file in $(printf '%s\n' "$all" | sed -nE 's/^EnvironmentFiles?=(\S+).*/\1/p'); do
  section "environment $file"
  [ ! -f "$file" ] || sed -nE "s/^\s*([A-Z_][A-Z0-9_]*|[a-z_]+)=[\"']*[^\"'= ].*/\1=set/p" "$file"
  section "assigned $file"
  [ ! -f "$file" ] || sed -nE "s/^\s*([a-z]+\s+)?([A-Z_][A-Z0-9_]*|[a-z_]+)\s*=[\"']*[^\"'= ].*/\2=set/p" "$file"
done
for pid in $(printf '%s\n' "$all" | sed -n 's/^MainPID=\([1-9]\)/\1/p'); do
  section "variables $pid"; sed -znE 's/^([A-Za-z_][A-Za-z0-9_]*)=.+/\1=set/p' "/proc/$pid/environ" | tr '\0' '\n'
done

section masked
for link in /etc/systemd/system/*.timer; do
  [ "$(readlink "$link")" = /dev/null ] || continue
  for file in "/lib/systemd/system/${link##*/}" "/usr/lib/systemd/system/${link##*/}"; do
    if [ -f "$file" ] && { dpkg -S "$file" || rpm -qf "$file"; } >/dev/null; then echo "${link##*/}"; break; fi
  done
done
section user-data; tail -c 65536 /var/log/cloud-init-output.log

if listeners=$(ss -Hltunp); then
  section ports; echo "$listeners"
  section tasks; grep -lz '^NOMAD_ALLOC_ID=' /proc/[0-9]*/environ | cut -d / -f 3
  grep -lE '/nomad(\.slice)?/(.*/)?[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\.' /proc/[0-9]*/cgroup | cut -d / -f 3
  section ephemeral; cat /proc/sys/net/ipv4/ip_local_port_range
fi
if routes=$(ip -4 route show table all); then
  section routes; echo "$routes"
fi
section nftables; nft list ruleset
section iptables; iptables-save

section mounts; findmnt -rn -o TARGET --fstab | while read -r target; do ! mountpoint -q "$target" || echo "$target"; done
section sysctls
cat /etc/sysctl.conf /etc/sysctl.d/*.conf | sed -nE 's/^\s*-?([a-z][A-Za-z0-9_.-]+)\s*=.*/\1/p' | sort -u |
  while read -r name; do value=$(cat "/proc/sys/$(echo "$name" | tr . /)") && echo "$name $value"; done
section "simulated sysctls"
[ ! -d /proc/sys/.real ] || for file in /etc/sysctl.conf /etc/sysctl.d/*.conf; do
  sed -nE 's/^\s*-?([a-z][A-Za-z0-9_./-]+)\s*=.*/\1/p' "$file" | while read -r name; do
    case $(readlink -e "/proc/sys/$(echo "$name" | tr . /)") in /proc/sys/.real/*) ;; *) echo "$name $file";; esac
  done
done
section resolves; resolves

echo "$allocations" | while read -r driver id; do [ -z "$id" ] || task "$driver" "$id"; done
section end
