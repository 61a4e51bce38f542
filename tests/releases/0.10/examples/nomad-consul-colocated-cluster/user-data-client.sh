#!/bin/bash
# Runs once, as root, when a client boots: it starts Consul and then Nomad.
# ${cluster_tag_key} and ${cluster_tag_value} are filled in from example.toml; they are the servers' tag.

set -euo pipefail # with pipefail, the script ends with the status of the commands in braces

datacenter="${datacenter}" # from example.toml; if it is empty, the option is left out

{
  trap 'echo "user data ended with status $?"' EXIT

  # CHECKPOINT_DISABLE: the agents do not look for newer versions, which fails without internet access.
  # GOGC: it keeps less unused memory than by default; a test may have many hosts on one machine. Not for Nomad here:
  # the processes that it starts for each task would take a third longer to start.
  /opt/consul/bin/run-consul --client \
    --cluster-tag-key "${cluster_tag_key}" \
    --cluster-tag-value "${cluster_tag_value}" \
    --environment GOGC=40 --environment CHECKPOINT_DISABLE=1

  # At scale-in, allocations get 15 s to migrate. Allow more in production.
  drain=--drain-at-scale-in=15
  [[ -e /opt/nomad/bin/drain_at_scale_in.py ]] || drain= # the image of an earlier release lacks this option

  # raw_exec lets a job run as root without isolation: fit for tests, seldom for production.
  /opt/nomad/bin/run-nomad --client --enable-raw-exec $drain ${datacenter:+--datacenter "$datacenter"} \
    --environment CHECKPOINT_DISABLE=1
} 2>&1 | tee -a /var/log/user-data.log # and to cloud-init, which shows it on the console
