#!/bin/bash
# Runs once, as root, when a client boots: it starts Consul.
# ${cluster_tag_key} and ${cluster_tag_value} are filled in from example.toml; they are the servers' tag.

set -euo pipefail # with pipefail, the script ends with the status of the commands in braces

datacenter="${datacenter}" # from example.toml; if it is empty, the option is left out

{
  trap 'echo "user data ended with status $?"' EXIT

  # CHECKPOINT_DISABLE: the agent does not look for newer versions, which fails without internet access.
  # GOGC: it keeps less unused memory than by default; a test may have many hosts on one machine.
  /opt/consul/bin/run-consul --client ${datacenter:+--datacenter "$datacenter"} \
    --cluster-tag-key "${cluster_tag_key}" \
    --cluster-tag-value "${cluster_tag_value}" \
    --environment GOGC=40 --environment CHECKPOINT_DISABLE=1
} 2>&1 | tee -a /var/log/user-data.log # and to cloud-init, which shows it on the console
