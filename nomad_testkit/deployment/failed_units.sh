# Prints a line for each file of a failed unit: the unit, the path, and the content in base64.
# A dash replaces the content unless everybody may read the file. Variables: most_units, bytes.

troubled_units() {
  systemctl list-units --state=failed,auto-restart --plain --no-legend | awk '{print $1}'
  # A unit in a crash loop is active for moments, so its restarts count too.
  systemctl show -p Id,NRestarts '*.service' | awk -v RS= '/NRestarts=[1-9]/' | sed -n 's/^Id=//p'
}

# Prints the file, or the directories above it, if they are closed to others.
closed_parts() {
  path=$(readlink -f "$1")
  find "$path" ! -perm -o=r
  while path=${path%/*}; [ -n "$path" ]; do
    find "$path" -prune ! -perm -o=x
  done
}

troubled_units | awk '!seen[$0]++' | head -n "$most_units" | while read -r unit; do
  for file in $(systemctl show -p FragmentPath,DropInPaths -- "$unit" | cut -d= -f2-); do
    [ -f "$file" ] || continue
    printf '%s %s ' "$unit" "$file"
    if [ -n "$(closed_parts "$file")" ]; then
      echo -
    else
      head -c "$bytes" "$file" | base64 -w 0
      echo
    fi
  done
done
