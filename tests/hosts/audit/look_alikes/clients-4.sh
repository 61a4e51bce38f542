# A target starts the agents and Docker. Consul has a wrapper, leaves by ExecStop, and a timer renews its certificate.
serve_https 7
service renew "Type=oneshot
ExecStart=/usr/local/sbin/issue 7
ExecStart=/bin/systemctl reload consul"
printf '[Timer]\nOnActiveSec=1d\nOnUnitActiveSec=1d\n' > /etc/systemd/system/renew.timer
cat > /opt/consul/config/sound.hcl <<'END'
leave_on_terminate         = false
enable_local_script_checks = true
connect { enabled = true }
ports { grpc = 8502 }
END
join_by $(consul members | awk '$4 == "server" { print $2 }') "provider=aws tag_key=nomad-servers tag_value=auto-*"
drop_in consul sound <<'END'
[Unit]
ConditionFileNotEmpty=/opt/consul/config/default.json
ConditionalPathExists=/misspelt
[Service]
ConditionPathExists=/in-the-wrong-section
ExecStart=
ExecStart=/usr/bin/env /opt/consul/bin/consul agent -config-dir /opt/consul/config -data-dir /opt/consul/data
ExecStartPost=+/bin/true
END
restart consul
never_drain
restart nomad
prlimit --pid "$(systemctl show -p MainPID --value nomad)" --nofile=1024:
printf '[Service]\nExecStop=/opt/consul/bin/consul leave\nKillSignal=SIGKILL\n' | drop_in consul leave
printf '#!/bin/sh\nnomad node drain -self -enable -detach\n' | install /dev/stdin /usr/local/sbin/before-stop
printf '[Service]\nExecStop=/usr/local/sbin/before-stop\n' | drop_in nomad drain
printf '[Unit]\nWants=consul.service docker.service renew.timer\n[Install]\nWantedBy=multi-user.target\n' \
  > /etc/systemd/system/stack.target
service docker "Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/bin/test -e /run/second-try"
systemctl start docker || touch /run/second-try
systemctl disable consul
systemctl enable --now stack.target
systemctl start docker
python3 /opt/consul/bin/setup_systemd_resolved.py
