# Nomad with half of TLS, and Consul that looks for servers in vain.
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3 -subj /CN=nomad \
  -keyout /opt/nomad/key.pem -out /opt/nomad/cert.pem
cat > /opt/nomad/config/zz.hcl <<'END'
tls {
  rpc       = true
  ca_file   = "/opt/nomad/cert.pem"
  cert_file = "/opt/nomad/cert.pem"
  key_file  = "/opt/nomad/key.pem"
}
END
restart nomad
join_by "provider=aws tag_key=role tag_value=renamed"
systemctl stop consul
systemctl start --no-block consul  # it never reports that it has joined
