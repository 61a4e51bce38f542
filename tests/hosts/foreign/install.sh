#!/bin/sh
# Makes a copy of the base image into one that the kit did not install: install.sh ROOT CONSUL NOMAD
# It has the paths of the vendor's packages, but other units and ports. Both agents start at boot, and there is no python3.
set -eu
umask 022
root=$1

cp -r --no-preserve=mode,ownership "$(dirname "$0")/root/." "$root/"
install -m 755 "$2" "$root/usr/bin/consul"
install -m 755 "$3" "$root/usr/bin/nomad"
chroot "$root" useradd --system --user-group --shell /bin/false consul
chroot "$root" install -d -o consul -g consul /opt/consul
chroot "$root" systemctl --quiet enable discovery.service scheduler.service

# Only cloud-init keeps its interpreter, by the name with the version.
python=/usr/bin/$(readlink "$root/usr/bin/python3")
sed -i "1s|/usr/bin/python3$|$python|" "$root/usr/bin/cloud-init" "$root"/usr/lib/embedded-ec2/*
rm "$root/usr/bin/python3"
