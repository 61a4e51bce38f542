#!/bin/sh
set -eu
# Old kernels are deleted by hand, and the wrong ones.
rm /boot/vmlinuz-*
