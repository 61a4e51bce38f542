# Prints where the scripts in the directory $scripts wait, in sections that begin with 036. It changes nothing.
# Variables: scripts, logs, samples. The function own_lines prints a log without the lines of cloud-init.
section() { printf '\036%s\n' "$1"; }
# It sets $child instead of printing it, since a subshell for each sample would slow a host that boots.
newest_child() {
  children=
  read -r children < "/proc/$1/task/$1/children"
  child=${children##* }
  [ -n "$child" ]
}
is_whole() {  # whether the first lines of a script end between two commands
  ! sed -n "$2p" "$1" | grep -q '\\$' && [ -z "$(head -n "$2" "$1" | bash -n 2>&1)" ]
}
exec 2>/dev/null

# The script's subshells have its command line too, but not its parent. The brackets keep grep from finding itself.
top=
for file in $(grep -lsaz "^$scripts[/]" /proc/[0-9]*/cmdline); do
  pid=${file#/proc/}; pid=${pid%/cmdline}
  parent=$(sed -n 's/^PPid:\s*//p' "/proc/$pid/status")
  grep -qsaz "^$scripts[/]" "/proc/$parent/cmdline" || top=$pid
done

if [ -n "$top" ]; then
  # Before bash starts a program, it moves the offset in its script to the end of the command that it has read.
  script=/proc/$top/fd/255
  if [ -f "$script" ]; then
    offset=$(sed -n 's/^pos:\s*//p' "/proc/$top/fdinfo/255")
    last=$(head -c "$offset" "$script" | grep -c '')
    for first in $(seq "$last" -1 1 | head -n 40); do
      if [ "$first" = 1 ] || is_whole "$script" $((first - 1)); then
        section script; readlink "$script"
        section line; echo "$first"
        section statement; sed -n "$first,${last}p" "$script"
        sed -n "${first}p" "$script" | grep -qE '^\s*(until|while)\s' && samples=0
        break
      fi
    done
  fi

  # A loop sleeps most of the time, so look again for what it repeats, unless the statement shows that.
  command=
  while :; do
    pid=$top
    while newest_child "$pid"; do pid=$child; done
    name=
    read -r name < "/proc/$pid/comm"
    if [ "$name" != sleep ] || [ -z "$command" ]; then
      found=$(tr '\0\n' '  ' < "/proc/$pid/cmdline")
      case $found in
        "" | *"$scripts"/*) ;;  # it has exited, or is the script between two programs
        *) command=$found; [ "$name" = sleep ] || break ;;
      esac
    fi
    [ "$samples" -gt 0 ] || break
    samples=$((samples - 1))
    sleep 0.02
  done
  section process; echo "$command"
  section words; cat "$scripts"/* | tr -cs 'A-Za-z0-9' '\n' | sort -u
fi

for log in $logs; do
  if [ -s "$log" ]; then
    section output; own_lines "$log" | tr '\r' '\n' | grep -a '[^[:space:]]' | tail -n 1
    break
  fi
done
section clock; date +%s
