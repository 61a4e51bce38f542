#!/bin/sh
set -eu
# As when update-grub writes to a full disk.
: >/boot/grub/grub.cfg
