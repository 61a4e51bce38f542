# Defines log_files, which lists the files that an agent logs to.
# Variables: name, unit, pid (empty for the unit's main process), and with one path a line: given, configuration.

redirected_by_unit() {
  systemctl cat -- "$unit" | sed -En \
    -e 's/^\s*Standard(Output|Error)\s*=\s*(file|append|truncate):(.*)/\3/p' \
    -e 's/^\s*ExecStart\s*=.*>\s*(\/[^ "'\'';]+).*/\1/p'
}

open_as_output() {
  [ -n "$pid" ] || pid=$(systemctl show -p MainPID -- "$unit" | cut -d= -f2-)
  readlink "/proc/$pid/fd/1" "/proc/$pid/fd/2"
}

configured_paths() {
  printf '%s\n' "$given"
  printf '%s\n' "$configuration" | while IFS= read -r path; do
    grep -rhoE '^[^#]*\blog_file"?\s*[=:]\s*"[^"]+' "$path" </dev/null
  done | sed 's/.*"//'
}

# An agent may put a time stamp into the name that it was given.
newest_of_each() {
  while read -r path; do
    case $path in
      */) ls -td "$path$name"*.log ;;
      /*) ls -td "${path%.*}"* ;;
    esac | head -n 1
  done
}

log_files() {
  {
    redirected_by_unit
    open_as_output
    configured_paths | newest_of_each
  } 2>/dev/null | awk '/^\// && !seen[$0]++' | while read -r file; do
    [ ! -f "$file" ] || echo "$file"
  done
}
