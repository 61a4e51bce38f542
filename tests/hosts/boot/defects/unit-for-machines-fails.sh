#!/bin/sh
set -eu
# Containers excuse this unit, and never start it.
mkdir -p /etc/systemd/system/systemd-random-seed.service.d
printf '[Service]\nExecStartPost=/usr/local/bin/absent\n' >/etc/systemd/system/systemd-random-seed.service.d/extra.conf
