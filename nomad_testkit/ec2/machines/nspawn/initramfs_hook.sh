#!/bin/sh
# Of the embedded EC2: this host has no disk and no kernel of its own.
# The host's modprobe is a stand-in, which kmod's hook has copied into the initramfs.
if [ "$1" = prereqs ]; then
    echo kmod
else
    ln -sf /bin/kmod "$DESTDIR/sbin/modprobe"
fi
