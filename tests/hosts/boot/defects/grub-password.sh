#!/bin/sh
set -eu
# A hardening baseline protects the boot loader, and forgets --unrestricted.
printf 'set superusers=root\npassword root not-a-secret\n' >>/etc/grub.d/40_custom
update-grub
