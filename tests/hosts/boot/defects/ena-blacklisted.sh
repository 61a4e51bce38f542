#!/bin/sh
set -eu
echo 'blacklist ena' >/etc/modprobe.d/no-vendor-drivers.conf
