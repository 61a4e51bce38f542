# Prints how far a boot has come, a fact a line. It starts few programs, since an emulated host is slow to do so.
exec 2>/dev/null
systemctl is-system-running
for unit in network.target systemd-networkd.service NetworkManager.service; do
    [ ! -L "/run/systemd/units/invocation:$unit" ] || echo has-network-manager
done
grep -qF -- "-- $ADDRESS" /proc/net/fib_trie && echo has-address
grep -qE ":$PORT [0:]+ 0A " /proc/net/tcp /proc/net/tcp6 && echo has-sshd
