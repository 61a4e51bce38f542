#!/bin/bash
# Runs once, as root, when a client boots: it starts Consul and then Nomad.
# ${cluster_tag_key} and ${cluster_tag_value} are filled in from example.toml; they are the servers' tag.

set -euo pipefail # with pipefail, the script ends with the status of the commands in braces

datacenter="${datacenter}" # from example.toml; if it is empty, the option is left out

{
  trap 'echo "user data ended with status $?"' EXIT

  # Let tasks resolve names such as web.service.consul, unless the image lacks the means or does that with dnsmasq.
  forward=/opt/consul/bin/setup_systemd_resolved.py
  if [[ -e $forward && -e /lib/systemd/systemd-resolved ]] && ! systemctl is-enabled --quiet dnsmasq 2>/dev/null; then
    python3 -ES "$forward" || echo "warning: this host does not resolve Consul's names" >&2
  fi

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

  # The exec driver copies /etc for each task, which by default may read every file of its copy, whatever the mode.
  mv -T "$secrets" /opt/nomad-testkit-secrets
  ln -s /opt/nomad-testkit-secrets "$secrets"

  # Each agent reads only its own key.
  for agent in consul nomad; do
    install -d "/opt/$agent/tls/ca"
    install -m 0644 "$secrets/ca.pem" "/opt/$agent/tls/ca/ca.pem"
    install -m 0644 "$secrets/$agent.pem" "/opt/$agent/tls/agent.pem"
    install -m 0600 -o "$agent" "$secrets/$agent-key.pem" "/opt/$agent/tls/agent-key.pem"
  done

  # CHECKPOINT_DISABLE: the agents do not look for newer versions, which fails without internet access.
  # GOGC: it keeps less unused memory than by default; a test may have many hosts on one machine. Not for Nomad here:
  # the processes that it starts for each task would take a third longer to start.
  /opt/consul/bin/run-consul --client \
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
    --acl-agent-token-file "$secrets/consul-agent.token" \
    --acl-default-token-file "$secrets/consul-default.token" \
    --environment GOGC=40 --environment CHECKPOINT_DISABLE=1

  # At scale-in, allocations get 15 s to migrate. Allow more in production.
  drain=--drain-at-scale-in=15
  [[ -e /opt/nomad/bin/drain_at_scale_in.py ]] || drain= # the image of an earlier release lacks this option

  # raw_exec lets a job run as root without isolation: fit for tests, seldom for production.
  /opt/nomad/bin/run-nomad --client --enable-raw-exec $drain ${datacenter:+--datacenter "$datacenter"} \
    --enable-rpc-encryption \
    --ca-file-path /opt/nomad/tls/ca/ca.pem \
    --cert-file-path /opt/nomad/tls/agent.pem \
    --key-file-path /opt/nomad/tls/agent-key.pem \
    --verify-server-hostname \
    --enable-https \
    --enable-acl \
    --consul-https \
    --consul-ca-file-path /opt/nomad/tls/ca/ca.pem \
    --consul-token-file "$secrets/consul-nomad.token" \
    --environment CHECKPOINT_DISABLE=1
} 2>&1 | tee -a /var/log/user-data.log # and to cloud-init, which shows it on the console
