#!/bin/bash
set -e
cat > /opt/nomad/config/agent.hcl <<'EOF'
data_dir = "/opt/nomad/data"
${role}
EOF
cat > /etc/systemd/system/nomad.service <<'EOF'
[Service]
ExecStart=/opt/nomad/bin/nomad agent -config /opt/nomad/config
EOF
systemctl daemon-reload
systemctl start nomad
