# Nomad without root, a forwarder that gets no response, and a firewall that rejects.
rm /etc/systemd/system/nomad.service.d/drain.conf
printf '[Service]\nUser=nomad\n' | drop_in nomad
systemctl stop nomad
chown -R nomad: /opt/nomad/data /opt/nomad/config
restart nomad
nft 'add table inet defect; add chain inet defect in { type filter hook input priority 0; }'
nft 'add rule inet defect in meta l4proto { tcp, udp } th dport 8600 reject'
nft 'add rule inet defect in iifname != lo tcp dport 20000-32000 reject'
resolvectl flush-caches
# The target that wants Consul is no longer part of the boot.
systemctl disable stack.target
