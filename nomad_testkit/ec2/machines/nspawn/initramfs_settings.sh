# Of the embedded EC2: this host has no disk and no kernel of its own.
# mkinitramfs reads this file, and does not copy it into the initramfs.
PATH=/usr/lib/embedded-ec2-boot/initramfs:$PATH
[ "${FSTYPE:-auto}" != auto ] || FSTYPE=$(. /usr/lib/embedded-ec2-boot/disk && echo "$root_fs")

# For MODULES=dep: what it finds on a Nitro instance.
dep_add_modules() {
    manual_add_modules "$FSTYPE" nvme
}
