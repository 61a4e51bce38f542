# Precedes each script of this folder, which runs as root on the host of its name.
set -eu
drop_in() { mkdir -p "/etc/systemd/system/$1.service.d"; cat > "/etc/systemd/system/$1.service.d/defect.conf"; systemctl daemon-reload; }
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
