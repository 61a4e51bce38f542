# What templates do with the kernel and the boot loader. Each step has to succeed, as on EC2.
set -eux
export DEBIAN_FRONTEND=noninteractive
old=$(uname -r)
test -f "/boot/vmlinuz-$old"
mount -a
apt-get -qq update
apt-get -qq install --no-install-recommends linux-image-6.12-cloud-amd64
# The kernel's own hook has updated the menu.
grep -m1 -E '^\s*linux' /boot/grub/grub.cfg | grep -F vmlinuz-6.12
apt-get -qq install --reinstall grub-pc-bin
grub-install /dev/nvme0n1
mkinitramfs -o /tmp/initrd "$old"
lsinitramfs /tmp/initrd | grep 'virtio_net\.ko'
echo MODULES=dep >/etc/initramfs-tools/conf.d/small
mkinitramfs -o /tmp/initrd
rm /etc/initramfs-tools/conf.d/small /tmp/initrd
depmod -a

# Settings that are sound, and look like the defects.
fallocate -l 64M /swapfile
dd if=/dev/zero of=/var/spare bs=1M count=8
for file in /swapfile /var/spare; do
    chmod 600 $file
    mkswap $file
    echo "$file none swap sw 0 0" >>/etc/fstab
done
echo 'tmpfs /scratch tmpfs size=8m,noexec,x-mount.mkdir 0 0' >>/etc/fstab
echo 'LABEL=optional /srv/optional ext4 nofail,x-systemd.device-timeout=1s 0 2' >>/etc/fstab
mkdir -p /srv/optional
mount -a
printf '%s\n' br_netfilter nf-conntrack ext4 >/etc/modules-load.d/nomad.conf
printf '%s\n' 'net.bridge.bridge-nf-call-iptables = 1' 'net.netfilter.nf_conntrack_max=0x40000' \
    'net.ipv4.ip_local_port_range = 20000   60000' '-net.absent = 1' >/etc/sysctl.d/60-nomad.conf
echo 'GRUB_CMDLINE_LINUX="$GRUB_CMDLINE_LINUX nvme_core.io_timeout=4294967295"' >/etc/default/grub.d/90-ebs.cfg
/usr/sbin/update-grub
test -z "$(dpkg --audit)"
apt-get clean
