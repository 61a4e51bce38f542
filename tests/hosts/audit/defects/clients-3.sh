# Nomad started by hand, and no Consul.
systemctl stop nomad consul
setsid nomad agent -dev -bind 0.0.0.0 < /dev/null > /var/log/nomad.log 2>&1 &
