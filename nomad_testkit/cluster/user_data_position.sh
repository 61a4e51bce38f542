# Prints where a script in the directory $scripts waits, in sections that begin with 036. It changes nothing.
# Variables: scripts, logs. The function own_lines prints a log without the lines of cloud-init.
section() { printf '\036%s\n' "$1"; }
is_script() { grep -qsaz "^$scripts[/]" "/proc/$1/cmdline"; }
working_child() {  # the newest; of a pipeline the first, and never one that only logs its parent's output
  children= newest= reader=
  read -r children < "/proc/$1/task/$1/children"
  for child in $children; do
    input=/proc/$child/fd/0
    if [ ! -p "$input" ] || [ "$input" -ef "/proc/$1/fd/0" ]; then newest=$child
    elif [ ! "$input" -ef "/proc/$1/fd/1" ]; then reader=${reader:-$child}
    fi
  done
  echo "${newest:-$reader}"
}
is_whole() {  # whether the first lines of a script end between two commands
  ! sed -n "$2p" "$1" | grep -q '\\$' && [ -z "$(head -n "$2" "$1" | bash -n 2>&1)" ]
}
exec 2>/dev/null

# The script's subshells have its command line too, but not its parent. The brackets keep grep from finding itself.
top=
for file in $(grep -lsaz "^$scripts[/]" /proc/[0-9]*/cmdline); do
  pid=${file#/proc/}; pid=${pid%/cmdline}
  is_script "$(sed -n 's/^PPid:\s*//p' "/proc/$pid/status")" || top=$pid
done

if [ -n "$top" ]; then
  script=$(grep -az -m 1 "^$scripts[/]" "/proc/$top/cmdline" | tr -d '\0')
  section script; echo "$script"
  section text; head -c 200000 "$script" | tr -d '\036'; echo

  # Before bash starts a program, it moves the offset in its script to the end of the command that it has read.
  if [ "/proc/$top/fd/255" -ef "$script" ]; then
    last=$(head -c "$(sed -n 's/^pos:\s*//p' "/proc/$top/fdinfo/255")" "$script" | grep -c '')
    for first in $(seq "$last" -1 1 | head -n 40); do
      if [ "$first" = 1 ] || is_whole "$script" $((first - 1)); then section lines; echo "$first $last"; break; fi
    done
  fi

  for attempt in 1 2 3; do  # it may be between two programs
    pid=$top
    while [ -n "$pid" ] && is_script "$pid"; do pid=$(working_child "$pid"); done
    process=$([ -z "$pid" ] || tr '\0\n' '  ' < "/proc/$pid/cmdline")
    if [ -n "$process" ]; then section process; echo "$process"; break; fi
  done
fi

for log in $logs; do
  if [ -s "$log" ]; then
    section output; own_lines "$log" | tr '\r' '\n' | grep -a '[^[:space:]]' | tail -n 1
    break
  fi
done
section clock; date +%s
