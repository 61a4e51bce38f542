#!/bin/sh -e
if command -v nomad; then
  echo "this is not the vendor's image: it has Nomad" >&2
  exit 1
fi
curl -fsSo /tmp/nomad.zip https://releases.hashicorp.com/nomad/1.11.3/nomad_1.11.3_linux_amd64.zip
python3 -m zipfile -e /tmp/nomad.zip /usr/local/bin
chmod 755 /usr/local/bin/nomad
rm /tmp/nomad.zip
mkdir /etc/nomad.d
echo 'data_dir = "/var/lib/nomad"' > /etc/nomad.d/nomad.hcl
echo '${role}' > /etc/nomad.d/role.json
cat > /etc/systemd/system/nomad.service <<UNIT
[Service]
ExecStart=/usr/local/bin/nomad agent -config /etc/nomad.d
Restart=on-failure
KillMode=process
[Install]
WantedBy=multi-user.target
UNIT
systemctl enable --now nomad
