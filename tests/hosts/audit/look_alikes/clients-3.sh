# Nomad has its role on the command line, a credential, and ports that are local by default.
echo 'telemetry { prometheus_metrics = true }' | install -m 600 /dev/stdin /etc/nomad-secret.hcl
sed -i '/^client {/,/^}/{/^  enabled = true/d}' /opt/nomad/config/default.hcl
cat > /opt/nomad/config/sound.hcl <<END
log_file             = "/var/log/nomad-rotated.log"
log_rotate_max_files = 3
client {
  cpu_total_compute = $(($(nproc --all) * 2500))
  network_interface = "lo"
  host_network "vpc" { interface = "eth0" }
  reserved { memory = 64 }
  # host_volume "old" { path = "/srv/gone" }
}
tls { key_file = "/srv/unused.pem" }
END
echo 'telemetry { prometheus_metric = true }' | install -m 666 /dev/stdin /opt/nomad/config/typo.hcl.bak
service consul-template "ExecStart=/bin/sleep infinity"
drop_in nomad sound <<'END'
[Unit]
Requires=consul-template.service
[Service]
LoadCredential=secret.hcl:/etc/nomad-secret.hcl
ExecStart=
ExecStart=/opt/nomad/bin/nomad agent -config /opt/nomad/config -config ${CREDENTIALS_DIRECTORY}/secret.hcl \
  -data-dir /opt/nomad/data --client -meta mode=-dev
Restart=always
RestartPreventExitStatus=78
TasksMax=4096
END
restart nomad
private_firewall
sysctl -w net.ipv4.ip_local_port_range="1024 65535" net.ipv4.ip_local_reserved_ports=4646-8600,20000-32000
mkdir /mnt/full && mount -t tmpfs -o size=4k tmpfs /mnt/full && echo > /mnt/full/file
systemctl disable systemd-timesyncd
service chrony "ExecStart=/bin/sleep infinity"
systemctl enable chrony
unattended 'Unattended-Upgrade::Origins-Pattern { "origin=Debian,label=Debian-Security"; };'
service report "Type=oneshot
ExecStart=/bin/false
SuccessExitStatus=1"
systemctl start report
echo '# AWS_SECRET_ACCESS_KEY=wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY' > /etc/profile.d/manual.sh
echo "GOSSIP_KEY=$(consul keygen)" | install -m 640 /dev/stdin /etc/profile.d/private.sh
# Changes that are in effect.
grep ^datacenter /opt/nomad/config/default.hcl > /opt/nomad/config/same.hcl
echo 'service { name = "web" }' > /opt/consul/config/web.hcl
consul reload
