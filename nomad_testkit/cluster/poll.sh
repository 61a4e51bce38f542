# Exits with $failed if cloud-init has warned, or if a condition is true in one of $looks tries.
# Functions: has_warned, condition, pause.
has_warned >/dev/null 2>&1 && exit "$failed"
n=0
while [ "$n" -lt "$looks" ]; do
  condition && exit "$failed"
  n=$((n + 1))
  pause
done
