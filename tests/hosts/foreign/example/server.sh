#!/bin/sh
set -eu
# Until the kit has queried the agent that the image started, which is no server yet.
until journalctl -u discovery | grep -q /v1/status/; do sleep 0.2; done
sleep 3
systemctl stop discovery scheduler
# A client that has joined the agent of before does not look for a server again.
cat > /etc/consul.d/role.json <<'END'
{"server": true, "bootstrap_expect": ${num_servers}, "retry_interval": "1s",
 "retry_join": ["provider=aws tag_key=foreign-clients tag_value=${cluster_tag_value}"]}
END
cat > /etc/nomad.d/role.json <<'END'
{"datacenter": "east", "server": {"enabled": true, "bootstrap_expect": ${num_servers}}}
END
systemctl start discovery scheduler
