# Prints the process $pid and its ancestors, and then the programs of supervisord.
while [ "${pid:-0}" -gt 1 ]; do
  echo "ancestor $pid"
  pid=$(awk '/^PPid:/ {print $2}' "/proc/$pid/status")
done
supervisorctl status
