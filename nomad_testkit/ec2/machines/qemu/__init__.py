"""Hosts that QEMU boots from the disk of their AMI: firmware, boot loader, kernel and initramfs."""
