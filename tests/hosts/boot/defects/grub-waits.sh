#!/bin/sh
set -eu
# Left over from debugging on a desk.
echo GRUB_TIMEOUT=-1 >/etc/default/grub.d/99-debug.cfg
update-grub
