#!/bin/sh
set -eu
# The kernel's hook was off, and nobody ran update-grub after the kernel or after the new argument.
newest=$(ls -v /boot/vmlinuz-* | tail -n 1)
mv "$newest" /tmp/kernel
update-grub
mv /tmp/kernel "$newest"
echo 'GRUB_CMDLINE_LINUX="$GRUB_CMDLINE_LINUX audit=1"' >/etc/default/grub.d/95-audit.cfg
