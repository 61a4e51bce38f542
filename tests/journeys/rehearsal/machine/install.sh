#!/bin/sh
# Sets a new machine up as its administrator would: an ordinary user with sudo, and the sites of a closed network.
set -eu
cp --recursive "$(dirname "$0")" "$1/opt/rehearsal"
chroot "$1" sh -eu <<'END'
useradd --create-home --shell /bin/bash ada
cat > /etc/sudoers.d/ada <<SUDO
ada ALL=(ALL) NOPASSWD: ALL
Defaults env_keep += "REQUESTS_CA_BUNDLE NOMAD_TESTKIT_*"
SUDO
cat > /etc/environment <<VARIABLES
REQUESTS_CA_BUNDLE=/etc/ssl/certs/ca-certificates.crt
NOMAD_TESTKIT_RELEASES_KEY=/opt/rehearsal/vendor.asc
NOMAD_TESTKIT_OPENTOFU_KEY=/opt/rehearsal/vendor.asc
VARIABLES
printf '[global]\nquiet = 1\nno-index = true\nfind-links = /opt/rehearsal/wheels\n' > /etc/pip.conf
echo 'tmpfs /tmp tmpfs mode=1777,nosuid,nodev 0 0' >> /etc/fstab
echo desk > /etc/hostname
printf '127.0.0.1 localhost desk\n' > /etc/hosts
echo 'DNS=198.51.100.10' >> /etc/systemd/resolved.conf

echo 'Acquire::Languages "none";' > /etc/apt/apt.conf.d/50languages
cat > /etc/apt/apt.conf.d/50rehearsal <<HOOKS
DPkg::Pre-Invoke { "python3 /opt/rehearsal/machine_facts.py before-dpkg"; };
DPkg::Post-Invoke { "python3 /opt/rehearsal/machine_facts.py after-dpkg"; };
HOOKS

cp /opt/rehearsal/vendor-sites.service /etc/systemd/system
systemctl --quiet enable vendor-sites.service
# Whatever changes by itself would count as the work of a command.
systemctl --quiet mask apt-daily.timer apt-daily-upgrade.timer cron.service dpkg-db-backup.timer e2scrub_all.timer \
    fstrim.timer logrotate.timer systemd-tmpfiles-clean.timer console-getty.service getty@.service serial-getty@.service
END
