# Prints how $unit reloads, and where and how far the process $pid has logged, as lines of NAME=VALUE.
systemctl show -p CanReload,ExecReload "$unit"
date +Now=%s.%6N
echo Journal=$(journalctl -q -b -n 1 -o cat "_PID=$pid" _TRANSPORT=stdout | wc -l)
for n in 1 2; do
  [ ! -f "/proc/$pid/fd/$n" ] || stat -L -c "Size$n=%s" "/proc/$pid/fd/$n"
done
