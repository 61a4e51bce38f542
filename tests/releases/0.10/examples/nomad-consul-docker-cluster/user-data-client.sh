#!/bin/bash
# Runs once, as root, when a client boots: it prepares Docker, and starts Consul and then Nomad.
# ${cluster_tag_key} and ${cluster_tag_value} are filled in from example.toml; they are the servers' tag.

set -euo pipefail # with pipefail, the script ends with the status of the commands in braces

datacenter="${datacenter}" # from example.toml; if it is empty, the option is left out
drivers="${drivers}"
host_volumes="${host_volumes}"

{
  trap 'echo "user data ended with status $?"' EXIT

  if ! command -v docker > /dev/null; then
    echo "error: this AMI has no Docker; build one with: nomad-testkit ami build --var docker=true" >&2
    exit 1
  fi
  systemctl start docker.service

  # A container that only sleeps holds the network of each allocation in bridge mode. Nomad would download its image.
  sleep=$(command -v sleep)
  { echo "$sleep"; ldd "$sleep" | grep -o '/[^ ]*'; } | cut -c 2- | tar -C / -ch -T - |
    docker import --change "ENTRYPOINT [\"$sleep\", \"infinity\"]" - pause:local

  cat > /opt/nomad/config/docker.hcl << END
plugin "docker" {
  config {
    infra_image = "pause:local"

    # Nomad would delete that image with the last allocation that uses it.
    gc {
      image = false
    }

    # Jobs may mount paths of the host: fit for tests, seldom for production.
    volumes {
      enabled = true
    }
  }
}

client {
  node_pool = "${node_pool}"

  options = {
    "driver.allowlist" = "${drivers// /,}"
  }
}
END

  for name in $host_volumes; do
    install -d -m 0777 "/srv/host-volumes/$name"
    printf 'client {\n  host_volume "%s" {\n    path = "/srv/host-volumes/%s"\n  }\n}\n' "$name" "$name" \
      > "/opt/nomad/config/volume-$name.hcl"
  done

  # Sidecars of Connect get their configuration from this port.
  echo 'ports { grpc = 8502 }' > /opt/consul/config/connect.hcl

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
