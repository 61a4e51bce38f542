# Agents that run with a bad configuration. Nomad reports the next minor version.
shift_version +1
mkdir /srv/volume
cat > /opt/nomad/config/zz.hcl <<'END'
log_file = "/var/log/nomad.log"
client {
  cni_path          = "/opt/cni/plugins"
  cpu_total_compute = 1000
  network_interface = "lo"
  options           = { "driver.allowlist" = "qemu" }
  host_volume "data" { path = "/srv/volume" }
  server_join {
    retry_join = ["SERVER"]
    retry_max  = 30
  }
}
END
servers=$(consul members | awk '$4 == "server" { print $2 }')
sed -i "s/SERVER/$(echo "$servers" | sed -n '1s/:.*//p')/" /opt/nomad/config/zz.hcl
join_by $servers
echo '{"leave_on_terminate": false, "enable_script_checks": true, "connect": {"enabled": true}}' > /opt/consul/config/zz.json
serve_https 2
never_drain
printf '[Service]\nUser=root\nStandardOutput=append:/var/log/consul.log\n' | drop_in consul
printf '[Service]\nExecStartPost=-/opt/nomad/bin/nomad node drain -disable -self\nSuccessExitStatus=SIGKILL\n' | drop_in nomad
restart consul
restart nomad
service docker "ExecStart=/bin/sleep infinity"
systemctl start docker
issue 365
rm /opt/consul/https-key.pem
printf '[Unit]\nConditionPathExists=/etc/consul.d/consul.hcl\n' | drop_in consul condition
