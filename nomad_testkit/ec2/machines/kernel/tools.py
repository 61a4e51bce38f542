"""The scripts that stand in for modprobe, lsmod, udevadm and a mount of huge pages on a host; no image gets them."""

from __future__ import annotations

from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.kernel.modules import REQUESTS

REAL_MODPROBE = "usr/lib/embedded-ec2-boot/initramfs/modprobe"
"""A link to kmod, which answers what mkinitramfs asks about a kernel of the image."""
_MARK = "#!/bin/sh\n# Of the embedded EC2: this host shares the kernel of the machine.\n"
_MODPROBE = f"""\
set -f
requests=/sys/module/{REQUESTS} verb=load all= quiet= words= skip=
for word; do
    if [ -n "$skip" ]; then skip=; continue; fi
    case $word in
        --all) all=1 ;;
        --quiet) quiet=1 ;;
        --remove*) verb=remove all=1 ;;
        --dry-run | --show | --show-depends | --resolve-alias) verb=find ;;
        --set-version* | -S) [ ! -x /{REAL_MODPROBE} ] || exec /{REAL_MODPROBE} --dry-run "$@"; exit 0 ;;
        --dirname* | --show*config | --*modversions | --version | --help) exit 0 ;;
        -C | --config) skip=1 ;;
        --*) ;;
        -*)
            case $word in *[SdcVh]*) exit 0 ;; esac
            case $word in *a*) all=1 ;; esac
            case $word in *q*) quiet=1 ;; esac
            case $word in *r*) verb=remove all=1 ;; esac
            case $word in *[nDR]*) verb=find ;; esac ;;
        *) words="$words $word" ;;
    esac
done
fail() {{
    [ -n "$quiet" ] || echo "modprobe: $1" >&2
    status=1
}}
ask() {{
    if [ ! -w $requests ] && [ $verb != find ]; then
        fail "ERROR: could not insert '$1': Operation not permitted"
    elif [ -w $requests ] && ! echo "$verb $*" 2>/dev/null >$requests; then
        fail "FATAL: Module $1 not found in directory /lib/modules/$(cat $requests)"
    fi
}}
status=0
if [ -z "$words" ]; then fail "ERROR: missing parameters. See -h."
elif [ ! -e $requests ]; then [ -n "$quiet" ] || echo "modprobe: loaded and checked nothing" >&2
elif [ -n "$all" ]; then for word in $words; do ask "$word"; done
else ask $words
fi
exit $status
"""
_LSMOD = """\
echo "Module                  Size  Used by"
for module in /sys/module/*; do
    [ ! -d "$module" ] || printf '%-19s %8d  0\\n' "${module##*/}" 16384
done
"""
_HUGETLBFS = f"""\
echo "mount -t hugetlbfs" 2>/dev/null >/sys/module/{REQUESTS}
exec mount -i -t tmpfs -o mode=755 "$1" "$2"
"""
_UDEVADM = f"""\
case $1 in
    control | trigger) echo "udevadm $1" 2>/dev/null >/sys/module/{REQUESTS}; exit 0 ;;
    settle) exit 0 ;;
esac
exec /bin/udevadm "$@"
"""
_SCRIPTS = {
    "usr/sbin/modprobe": _MODPROBE,
    # First in PATH, and still there after the package kmod has been installed.
    "usr/local/sbin/modprobe": _MODPROBE,
    "usr/local/sbin/lsmod": _LSMOD,
    "usr/local/sbin/udevadm": _UDEVADM,
    "sbin/mount.hugetlbfs": _HUGETLBFS,
}


def install_kernel_tools(root: ImageRoot) -> None:
    """Write the scripts to a new disk; of the image's own files, only modprobe is covered. Raises OSError."""
    for name, text in _SCRIPTS.items():
        if text is _UDEVADM and not root.is_file("bin/udevadm"):
            continue
        if name == "usr/sbin/modprobe" or not root.is_file(name):
            root.remove(name)
            root.write(name, _MARK + text, mode=0o755)


def remove_kernel_tools(layer: ImageRoot) -> None:
    """Remove them from the copy of a host's disk, unless the host has replaced them."""
    for name in (*_SCRIPTS, "usr/sbin/mount.hugetlbfs"):  # the link /sbin is in a lower layer
        if not layer.is_link(name) and layer.start(name, len(_MARK)) == _MARK.encode():
            layer.remove(name)
