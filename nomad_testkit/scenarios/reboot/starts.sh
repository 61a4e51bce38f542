# Prints how the services in $units were started, in sections: the byte 036, a heading, a line feed, and text.
# 037 separates arguments and variables. It only reads, and its output has secrets.
export LC_ALL=C
exec 2>/dev/null

section() { printf '\036%s\n' "$*"; }

# A subshell keeps the variables of each level apart.
process() (  # a unit, a process id, and the names of the wrappers above it
  program=$(readlink "/proc/$2/exe") || exit
  program=${program% (deleted)}; program=${program##*/}
  [ "$program" != sleep ] || [ -z "$3" ] || exit
  section process "$1" "$2" "$(sed 's/.*) //' "/proc/$2/stat" | cut -d ' ' -f 20)" "${3:--}" "$program"
  tr '\0\036' '\037 ' <"/proc/$2/cmdline"; printf '\035'; tr '\0\036' '\037 ' <"/proc/$2/environ"
  # The children of any other program are its work, such as sessions and tasks.
  case " $wrappers " in *" $program "*) ;; *) grep -qz 'supervisord$' "/proc/$2/cmdline" || exit;; esac
  for child in $(grep -ls "^PPid:.$2\$" /proc/[0-9]*/status | cut -d / -f 3); do process "$1" "$child" "$3/$program"; done
)

texts() {  # paths; prints those of small text files
  [ $# = 0 ] || find -L "$@" -maxdepth 0 -type f -size -128 -exec grep -Il '' {} +
}

# shellcheck disable=SC2046
with_mentioned() {  # files; prints them, and the files that they name
  texts "$@" $(grep -hv '^\s*[#;]' "$@" </dev/null | grep -oE '/(etc|opt|usr/local|srv|home|root|run)/[A-Za-z0-9_.@*/-]+' |
    grep -vE '\.(pid|log)$') | sort -u | head -n 100
}

section clock; cut -d ' ' -f 1 /proc/uptime; date +%s.%N
section manager; systemctl show-environment
# shellcheck disable=SC2046
for unit in $units; do
  shown=$(systemctl show -p MainPID,FragmentPath,DropInPaths,EnvironmentFiles -- "$unit")
  process "$unit" "$(echo "$shown" | sed -n 's/^MainPID=//p')" ""
  [ "$with_files" = 1 ] || continue
  for file in $(with_mentioned $(with_mentioned $(echo "$shown" | grep -oE '/[^ ]+'))); do
    section file "$unit" "$(stat -Lc %Y "$file")" "$file"; tr '\036' ' ' <"$file"
  done
done
section end
