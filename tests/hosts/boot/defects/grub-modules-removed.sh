#!/bin/sh
set -eu
# A clean-up for a smaller image.
rm -r /boot/grub/i386-pc
