#!/bin/bash
# Runs once, as root, when a server boots: it starts Consul and then Nomad.
# ${cluster_tag_key}, ${cluster_tag_value} and ${num_servers} are filled in from example.toml.

set -euo pipefail # with pipefail, the script ends with the status of the commands in braces

datacenter="${datacenter}" # from example.toml; if it is empty, the option is left out

{
  trap 'echo "user data ended with status $?"' EXIT

  # Servers run no containers.
  systemctl disable --now --no-block --quiet docker.socket docker.service containerd.service || true

  echo 'connect { enabled = true }' > /opt/consul/config/connect.hcl

  # CHECKPOINT_DISABLE: the agents do not look for newer versions, which fails without internet access.
  # GOGC: they keep less unused memory than by default; a test may have many hosts on one machine.
  /opt/consul/bin/run-consul --server \
    --cluster-tag-key "${cluster_tag_key}" \
    --cluster-tag-value "${cluster_tag_value}" \
    --environment GOGC=40 --environment CHECKPOINT_DISABLE=1

  /opt/nomad/bin/run-nomad --server --num-servers "${num_servers}" ${datacenter:+--datacenter "$datacenter"} \
    --environment GOGC=40 --environment CHECKPOINT_DISABLE=1
} 2>&1 | tee -a /var/log/user-data.log # and to cloud-init, which shows it on the console
