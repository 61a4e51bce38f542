# Defects that need no restart.
sed -i '/^After=/s/ consul.service//' /etc/systemd/system/nomad.service
systemctl disable consul nomad
printf '[Unit]\nRequires=consul.service\n[Service]\nKillMode=control-group\nRestart=no\nTasksMax=512\nTimeoutStopSec=3\n' | drop_in nomad
printf '[Service]\nKillSignal=SIGKILL\n' | drop_in consul
prlimit --pid "$(systemctl show -p MainPID --value nomad)" --nofile=1024:1024
echo 'telemetry { prometheus_metric = true }' > /opt/nomad/config/typo.hcl
chmod 666 /opt/nomad/config/typo.hcl
echo 'vault { key_file = "/srv/vault.key" }' > /opt/nomad/config/vault.hcl
echo '-----BEGIN EC PRIVATE KEY-----' > /srv/vault.key
echo 'CONSUL_HTTP_TOKEN=5c1a7e0d-93b2-4f68-a1d4-7be02c9f3a56' >> /etc/default/run-nomad
chmod 644 /etc/default/run-nomad
echo "GOSSIP_KEY=$(consul keygen)" > /etc/profile.d/gossip.sh
echo "AWS_SECRET_ACCESS_KEY=$(consul keygen | cut -c-40)" > /etc/profile.d/aws.sh
cp /opt/consul/bin/consul /opt/consul/bin/new && mv /opt/consul/bin/new /opt/consul/bin/consul
systemctl disable systemd-timesyncd
for unit in backup docker; do service $unit "Type=oneshot
ExecStart=/bin/false"; systemctl start $unit || true; done
drop tcp dport 20000-32000
drop udp dport 8301
nft 'add chain inet defect out { type filter hook output priority 0; }; add rule inet defect out meta l4proto { tcp, udp } th dport 53 reject'
unattended 'Unattended-Upgrade::Automatic-Reboot "true";'
sysctl -w net.ipv4.ip_local_port_range="1024 65535"
echo '{"datacenter": "other"}' > /opt/consul/config/zz.json
echo 'acl { tokens { agent = "5c1a7e0d-93b2-4f68-a1d4-7be02c9f3a56" } }' > /opt/consul/config/token.hcl
