# Precedes each script of defects/ and look_alikes/, which runs as root on the host of its name.
set -eu
drop_in() { mkdir -p "/etc/systemd/system/$1.service.d"; cat > "/etc/systemd/system/$1.service.d/${2:-defect}.conf"; systemctl daemon-reload; }
service() { printf '[Service]\n%s\n[Install]\nWantedBy=multi-user.target\n' "$2" > "/etc/systemd/system/$1.service"; systemctl daemon-reload; }
restart() { systemctl reset-failed "$1"; systemctl restart "$1"; }
drop() { nft "add table inet defect; add chain inet defect in { type filter hook input priority 0; }; add rule inet defect in iifname != lo $* drop"; }
join_by() {
  python3 - "$@" <<'END'
import json, pathlib, sys
path = pathlib.Path("/opt/consul/config/default.json")
path.write_text(json.dumps(json.loads(path.read_text()) | {"retry_join": sys.argv[1:]}))
END
}
shift_version() {  # let Nomad's binary report another minor version
  python3 - "$(nomad version | sed -n 's/^Nomad v\([0-9.]*\).*/\1/p')" "$1" <<'END'
import os, pathlib, sys
major, minor, patch = sys.argv[1].split(".")
old, shifted = sys.argv[1].encode(), f"{major}.{int(minor) + int(sys.argv[2])}.{patch}".encode()
assert len(old) == len(shifted)
new = pathlib.Path("/opt/nomad/bin/new")
new.write_bytes(new.with_name("nomad").read_bytes().replace(old, shifted))
new.chmod(0o755)
os.replace(new, new.with_name("nomad"))
END
}
serve_https() {  # a script that issues Consul's certificate for some days, and a port that presents it
  cat > /usr/local/sbin/issue <<'END'
#!/bin/sh
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days "$1" -subj /CN=localhost \
  -keyout /opt/consul/https-key.pem -out /opt/consul/https.pem
chown consul /opt/consul/https*.pem
END
  chmod +x /usr/local/sbin/issue
  issue "$1"
  echo 'ports { https = 8501 } tls { https { cert_file = "/opt/consul/https.pem", key_file = "/opt/consul/https-key.pem" } }' \
    > /opt/consul/config/https.hcl
}
never_drain() { sed -i '/^leave_on_interrupt/d; /drain_on_shutdown {/,/}/d' /opt/nomad/config/default.hcl; }
unattended() {  # the image lacks the package, whose settings and timer these are
  install /dev/null /usr/bin/unattended-upgrade
  printf 'APT::Periodic::Unattended-Upgrade "1";\n%s\n' "$1" > /etc/apt/apt.conf.d/99unattended
  systemctl unmask apt-daily-upgrade.timer
  systemctl enable apt-daily-upgrade.timer
}
private_firewall() {
  nft -f - <<'END'
table inet edge {
  chain input {
    type filter hook input priority 0;
    ip saddr { 10.0.0.0/8, 127.0.0.0/8, 169.254.0.0/16, 172.16.0.0/12 } accept
    udp dport { 4648, 8301 } drop
    tcp dport { 8300, 20000-32000 } reject
  }
}
END
}
