#!/bin/sh
set -eu
# Consul's API is reached through an SSH tunnel on the server, and without one here.
echo 'AllowTcpForwarding no' > /etc/ssh/sshd_config.d/00-no-tunnels.conf
systemctl try-reload-or-restart ssh

systemctl stop discovery scheduler
cat > /etc/consul.d/role.json <<'END'
{"retry_join": ["provider=aws tag_key=foreign-servers tag_value=${cluster_tag_value}"], "retry_interval": "1s"}
END
cat > /etc/nomad.d/role.hcl <<'END'
datacenter = "east"

client {
  enabled = true

  server_join {
    retry_join     = ["provider=aws tag_key=foreign-servers tag_value=${cluster_tag_value}"]
    retry_interval = "1s"
  }
}
END
systemctl start discovery scheduler
