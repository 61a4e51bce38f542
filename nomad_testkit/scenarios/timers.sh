# Prints the service of each active timer that belongs to no package.
for timer in $(systemctl list-units --type=timer --state=active --plain --no-legend | cut -d ' ' -f 1); do
  # systemd-run makes up such a name for each call, as when Instance Connect plans the removal of a key.
  case $timer in run-*) [ "$(systemctl show -p Transient "$timer")" != Transient=yes ] || continue ;; esac
  file=$(systemctl show -p FragmentPath "$timer" | cut -d = -f 2-)
  if { dpkg -S "$file" || dpkg -S "${file#/usr}" || dpkg -S "/usr$file" || rpm -qf "$file"; } >/dev/null 2>&1; then continue; fi
  systemctl show -p Unit "$timer" | cut -d = -f 2-
done
