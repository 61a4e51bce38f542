#!/bin/bash
# Runs once, as root, when a server boots: it starts Consul and then Nomad.
# ${cluster_tag_key}, ${cluster_tag_value} and ${num_servers} are filled in from example.toml.

set -euo pipefail # with pipefail, the script ends with the status of the commands in braces

datacenter="${datacenter}" # from example.toml; if it is empty, the option is left out

{
  trap 'echo "user data ended with status $?"' EXIT

  # Certificates, keys and tokens are delivered over SSH, not in the user data: every process on the host can read that
  # from the instance metadata service.
  secrets=/etc/nomad-testkit
  until [[ -d $secrets ]]; do
    if ((SECONDS >= 300)); then
      echo "error: nobody has brought $secrets within $SECONDS s; nomad_testkit does when it deploys this example" >&2
      exit 1
    fi
    sleep 0.2
  done

  # Each agent reads only its own key.
  for agent in consul nomad; do
    install -d "/opt/$agent/tls/ca"
    install -m 0644 "$secrets/ca.pem" "/opt/$agent/tls/ca/ca.pem"
    install -m 0644 "$secrets/$agent.pem" "/opt/$agent/tls/agent.pem"
    install -m 0600 -o "$agent" "$secrets/$agent-key.pem" "/opt/$agent/tls/agent-key.pem"
  done

  # With the management token, servers make the other tokens in Consul, each with a policy of its own.
  # CHECKPOINT_DISABLE: the agents do not look for newer versions, which fails without internet access.
  # GOGC: they keep less unused memory than by default; a test may have many hosts on one machine.
  /opt/consul/bin/run-consul --server \
    --cluster-tag-key "${cluster_tag_key}" \
    --cluster-tag-value "${cluster_tag_value}" \
    --enable-gossip-encryption \
    --gossip-encryption-key-file "$secrets/consul-gossip.key" \
    --enable-rpc-encryption \
    --ca-path /opt/consul/tls/ca \
    --cert-file-path /opt/consul/tls/agent.pem \
    --key-file-path /opt/consul/tls/agent-key.pem \
    --verify-server-hostname \
    --enable-https \
    --enable-acl \
    --acl-initial-management-token-file "$secrets/consul-management.token" \
    --acl-nomad-token-file "$secrets/consul-nomad.token" \
    --acl-agent-token-file "$secrets/consul-agent.token" \
    --acl-default-token-file "$secrets/consul-default.token" \
    --environment GOGC=40 --environment CHECKPOINT_DISABLE=1

  server=(--server --num-servers "${num_servers}")
  # An image that an earlier release made has a run-nomad without these options.
  if grep -qs consul_management_token /opt/nomad/bin/nomad_options.py; then
    server+=(--cluster-tag-key "${cluster_tag_key}" --cluster-tag-value "${cluster_tag_value}")
    # With this token, one server lets jobs log in to Consul with identities of their own.
    server+=(--consul-management-token-file "$secrets/consul-management.token")
  fi

  /opt/nomad/bin/run-nomad "${server[@]}" ${datacenter:+--datacenter "$datacenter"} \
    --enable-gossip-encryption \
    --gossip-encryption-key-file "$secrets/nomad-gossip.key" \
    --enable-rpc-encryption \
    --ca-file-path /opt/nomad/tls/ca/ca.pem \
    --cert-file-path /opt/nomad/tls/agent.pem \
    --key-file-path /opt/nomad/tls/agent-key.pem \
    --verify-server-hostname \
    --enable-https \
    --enable-acl \
    --acl-bootstrap-token-file "$secrets/nomad-management.token" \
    --consul-https \
    --consul-ca-file-path /opt/nomad/tls/ca/ca.pem \
    --consul-token-file "$secrets/consul-nomad.token" \
    --environment GOGC=40 --environment CHECKPOINT_DISABLE=1
} 2>&1 | tee -a /var/log/user-data.log # and to cloud-init, which shows it on the console
