# Prints the state of the user data's $unit, and a second line if the user data matches $starts_nomad.
# It waits on the host, so that a booting host does not pay for a login per look.
for n in 1 2 3 4 5 6 7 8; do
  state=$(systemctl is-active "$unit")
  case $state in
    active | failed) break ;;
    inactive)
      # After the boot, a unit that has not run never will.
      case $(systemctl is-system-running) in
        running | degraded) state=active; break ;;
      esac
      ;;
  esac
  sleep 0.5
done
echo $state
if cd /var/lib/cloud/instance && grep -rqsE "^[^#]*($starts_nomad)" user-data.txt scripts; then
  echo starts-nomad
fi
