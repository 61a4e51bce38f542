#!/bin/bash
# vendor_disk.sh debian|ubuntu ROOT.tar DISK: a bootable disk in a vendor's layout, made as the vendor makes it: with
# the real grub-install and update-grub on a real block device. It runs in its own mount namespace.
set -euo pipefail
layout=$1 archive=$2 disk=$3 root=$3.root
bios=21686148-6449-6E6F-744E-656564454649 boot=BC13C2FF-59E6-4262-A352-B275FD6F7172
in_root() { DEBIAN_FRONTEND=noninteractive PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot "$root" "$@"; }

truncate -s 3G "$disk"
{
    echo 'label: gpt'
    echo "${disk}14 : start=2048, size=4MiB, type=$bios"
    echo "${disk}15 : start=10240, size=106MiB, type=U"
    if [ "$layout" = ubuntu ]; then
        echo "${disk}16 : start=227328, size=913MiB, type=$boot"
        echo "${disk}1 : start=2099200, type=L"
    else
        echo "${disk}1 : start=262144, type=L"
    fi
} | sfdisk --quiet "$disk"

test -b /dev/loop0 || mount -t devtmpfs devtmpfs /dev
loop=$(losetup --find --show --partscan "$disk")
exec 9<"$loop"
test -b "${loop}p15" || partx --add "$loop" # a kernel may not read GPT itself
losetup --detach "$loop" # with its last user, so also if this script is killed

mkdir "$root"
mkfs.ext4 -q -L cloudimg-rootfs "${loop}p1"
mkfs.vfat -n UEFI "${loop}p15" >/dev/null
mount "${loop}p1" "$root"
if [ "$layout" = ubuntu ]; then
    mkfs.ext4 -q -L BOOT "${loop}p16"
    mount --mkdir "${loop}p16" "$root/boot"
fi
bsdtar -xpf "$archive" --exclude='^./dev/*' -C "$root"
mkdir -p "$root/dev" "$root/boot/efi" "$root/boot/grub" "$root/etc/default/grub.d"
mount -t proc proc "$root/proc"
mount -t sysfs sysfs "$root/sys"
mount -t tmpfs tmpfs "$root/dev"
cp -a /dev/{null,zero,urandom} "$loop"* "$root/dev"
ln -s /proc/self/fd "$root/dev/fd"
tag() { blkid --probe --output=value --match-tag="$1" "${loop}p$2"; }
mkdir -p "$root/dev/disk/by-uuid"
ln -s "${loop}p1" "$root/dev/disk/by-uuid/$(tag UUID 1)"

if [ "$layout" = ubuntu ]; then
    login=ubuntu menu=/grub menu_on=16
    printf '%s\n' 'LABEL=cloudimg-rootfs / ext4 discard,commit=30,errors=remount-ro 0 1' \
        'LABEL=BOOT /boot ext4 defaults 0 2' 'LABEL=UEFI /boot/efi vfat umask=0077 0 1' >"$root/etc/fstab"
    printf '%s\n' GRUB_TIMEOUT=0 GRUB_TERMINAL=console 'GRUB_CMDLINE_LINUX=""' \
        'GRUB_CMDLINE_LINUX_DEFAULT="console=tty1 console=ttyS0"' >"$root/etc/default/grub.d/50-cloudimg-settings.cfg"
else
    login=admin menu=/boot/grub menu_on=1
    printf '%s\n' "PARTUUID=$(tag PART_ENTRY_UUID 1) / ext4 rw,discard,errors=remount-ro,x-systemd.growfs 0 1" \
        "PARTUUID=$(tag PART_ENTRY_UUID 15) /boot/efi vfat defaults 0 0" >"$root/etc/fstab"
    echo GRUB_TIMEOUT=0 >"$root/etc/default/grub.d/15_timeout.cfg"
fi
touch "$root/etc/grub.d/enable_cloud"
printf 'system_info:\n  default_user:\n    name: %s\n' $login >"$root/etc/cloud/cloud.cfg.d/20_login.cfg"
in_root systemctl --quiet enable systemd-networkd systemd-resolved
ln -sf /run/systemd/resolve/resolv.conf "$root/etc/resolv.conf"
rm -f "$root"/etc/ssh/ssh_host_* "$root"/etc/apt/apt.conf.d/*proxy*
: >"$root/etc/machine-id"

echo "(hd0) $loop" >"$root/boot/grub/device.map"
in_root grub-install --target=i386-pc --modules=part_gpt "$loop"
in_root update-grub
rm "$root/boot/grub/device.map"

# Debian's signed shim and GRUB, which read the grub.cfg beside them. This machine's kernel may not know FAT.
printf 'search.fs_uuid %s root\nset prefix=($root)%s\nconfigfile $prefix/grub.cfg\n' "$(tag UUID $menu_on)" $menu >"$disk.cfg"
mmd -i "${loop}p15" ::EFI ::EFI/BOOT ::EFI/debian
mcopy -i "${loop}p15" "$root/usr/lib/shim/shimx64.efi.signed" ::EFI/BOOT/BOOTX64.EFI
mcopy -i "${loop}p15" "$root/usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed" ::EFI/BOOT/grubx64.efi
mcopy -i "${loop}p15" "$disk.cfg" ::EFI/BOOT/grub.cfg
mcopy -i "${loop}p15" "$disk.cfg" ::EFI/debian/grub.cfg
umount --recursive "$root"
