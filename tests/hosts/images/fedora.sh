#!/bin/sh
# Give a root of Debian, the argument, the layout of Fedora: its paths, names and services, as far as they matter to a cloud.
set -eu
cd "$1"
printf 'ID=fedora\nVERSION_ID=41\nPRETTY_NAME="Fedora layout on Debian"\n' > usr/lib/os-release

# Trusted certificates.
mkdir -p etc/pki/ca-trust/source/anchors etc/pki/ca-trust/extracted/pem etc/pki/tls/certs
mv etc/ssl/certs/ca-certificates.crt etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem
rm -rf etc/ssl/certs usr/local/share/ca-certificates usr/sbin/update-ca-certificates
ln -s ../pki/tls/certs etc/ssl/certs
for name in ca-bundle.crt ca-certificates.crt; do
    ln -s /etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem "etc/pki/tls/certs/$name"
done

# Users.
chroot . groupadd --system wheel
echo '%wheel ALL=(ALL) ALL' > etc/sudoers.d/10-wheel
cat > etc/cloud/cloud.cfg.d/10_fedora.cfg <<END
locale: C.UTF-8
system_info:
  distro: fedora
  default_user: {name: fedora, groups: [wheel, adm, systemd-journal], sudo: ["ALL=(ALL) NOPASSWD:ALL"], shell: /bin/bash}
  ssh_svcname: sshd
END

# Services: sshd is not ssh, and NetworkManager configures interfaces and /etc/resolv.conf.
rm -f etc/systemd/system/sshd.service etc/systemd/system/multi-user.target.wants/ssh.service etc/init.d/ssh
mv lib/systemd/system/ssh.service lib/systemd/system/sshd.service
sed -i '/^Alias=/d' lib/systemd/system/sshd.service
chroot . systemctl --quiet enable sshd.service NetworkManager.service
# cloud-init asks systemd-hostnamed to set the name, and so waits for D-Bus.
sed -i -e '/^Before=sysinit.target/d' -e 's/^\[Unit\]/&\nRequires=dbus.socket\nAfter=dbus.socket/' \
    lib/systemd/system/cloud-init-local.service lib/systemd/system/cloud-init.service
rm -rf etc/network etc/resolv.conf usr/bin/apt usr/bin/apt-get
