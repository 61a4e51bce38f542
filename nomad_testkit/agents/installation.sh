# Prints the agents' processes, units and binaries, and the TCP listeners. 036 begins a record, and 037 a field.
units=
for file in $(grep -lsazx agent /proc/[0-9]*/cmdline); do
  p=${file%/cmdline}; name=; read -r name < $p/comm
  case $name in *consul*|*nomad*) ;; *) continue;; esac
  group=
  while read -r line; do case $line in 0::*|*name=systemd*) group=${group:-${line#*:*:}};; esac; done < $p/cgroup
  case $group in *.service) units="$units ${group##*/}";; esac
  printf '\036process\037%s\037%s\037%s\037' "${p#/proc/}" "$group" "$(stat -c %U $p)"
  printf '%s\037%s\037' "$(readlink $p/exe)" "$(readlink $p/cwd)"; tr '\0' '\037' < $file
done 2>/dev/null
set --
for root in /etc /run /usr/local/lib /usr/lib /lib; do set -- "$@" $root/systemd/system/*.service; done
for file in $(grep -lsE '^\s*ExecStart\s*=.*(consul|nomad)' "$@"); do units="$units ${file##*/}"; done
for file; do case ${file##*/} in *consul*|*nomad*) units="$units ${file##*/}";; esac; done
set --
for unit in $units; do case "$unit/ $* " in *@.service/*|*" $unit "*) ;; *) set -- "$@" $unit;; esac; done
printf '\036units\037'
[ $# = 0 ] || systemctl show -p Id,MainPID,ExecStart,User,UnitFileState,WorkingDirectory -- "$@"
PATH=$PATH:/usr/local/sbin:/usr/local/bin
for name in consul nomad; do
  path=$(command -v $name) && printf '\036binary\037%s\037%s' $name "$(readlink -f "$path")"
done
printf '\036listeners\037'; grep -hs ' 0A ' /proc/net/tcp /proc/net/tcp6; true
