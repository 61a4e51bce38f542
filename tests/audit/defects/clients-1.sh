# Agents that run with a bad configuration. Nomad reports the next minor version.
version=$(nomad version | sed -n 's/^Nomad v\([0-9.]*\).*/\1/p')
next=$(echo "$version" | awk -F. '{ print $1 "." $2 + 1 "." $3 }')
python3 - "$version" "$next" <<'END'
import os, pathlib, sys
new = pathlib.Path("/opt/nomad/bin/new")
new.write_bytes(new.with_name("nomad").read_bytes().replace(*map(str.encode, sys.argv[1:])))
new.chmod(0o755)
os.replace(new, new.with_name("nomad"))
END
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
echo '{"leave_on_terminate": false, "enable_script_checks": true}' > /opt/consul/config/zz.json
printf '[Service]\nUser=root\n' | drop_in consul
restart consul
restart nomad
service docker "ExecStart=/bin/sleep infinity"
systemctl start docker
