# Prints what a host is configured to have and what it has, in sections. It runs as root, also in emergency mode.
exec 2>/dev/null
PATH=/usr/sbin:/usr/bin:/sbin:/bin
section() { printf '\036%s\n' "$1"; }
settings() { grep -HvE '^[[:space:]]*([#;]|$)' "$@"; }

section kernel
uname -r
section cmdline
cat /proc/cmdline
section grub-defaults
(
    for file in /etc/default/grub /etc/default/grub.d/*.cfg; do
        [ ! -f "$file" ] || { . "$file" >/dev/null; echo "$file:$GRUB_CMDLINE_LINUX $GRUB_CMDLINE_LINUX_DEFAULT"; }
    done
)
section grub-lines
grep -E '^[[:space:]]*linux' /boot/grub/grub.cfg
section controllers
cat /sys/fs/cgroup/cgroup.controllers
sed -n 's/\t.*\t1$//p' /proc/cgroups

section fstab
cat /etc/fstab
section mounts
cat /proc/self/mounts
section swaps
cat /proc/swaps
section file-systems
cat /proc/filesystems
section devices
printf '%s\n' /dev/disk/by-*/* /dev/nvme* /dev/sd* /dev/xvd*
section links
# Those among fstab's paths: the kernel lists where they lead.
while read -r source target rest; do
    case $source in '#'* | '') continue ;; esac
    for path in "$source" "$target"; do
        case $path in /?*) echo "$path $(realpath -m "$path")" ;; esac
    done
done </etc/fstab
section root
partition=/sys/dev/block/$(mountpoint -d /)
cat "$partition/start" "$partition/size" "$partition/../size"
stat -f -c '%b %S' /
cat "$partition"/../*/start
section growth
command -v growpart
ls /etc/growroot-disabled
grep -lE '^(growpart|resize_rootfs):' /etc/cloud/cloud.cfg /etc/cloud/cloud.cfg.d/*.cfg

section sysctls
settings /etc/sysctl.d/*.conf /usr/local/lib/sysctl.d/*.conf /run/sysctl.d/*.conf /etc/sysctl.conf
section modules
settings /etc/modules /etc/modules-load.d/*.conf /usr/local/lib/modules-load.d/*.conf /run/modules-load.d/*.conf
section module-rules
grep -HE '^[[:space:]]*(install|blacklist)[[:space:]]' /etc/modprobe.d/*.conf /usr/lib/modprobe.d/*.conf
section ena
# As udev does when it finds the adapter.
modprobe -b pci:v00001D0Fd0000EC20sv00000000sd00000000bc02sc00i00
[ ! -d /sys/bus/pci/drivers/ena ] || echo loads

section failed-units
for unit in $(systemctl list-units --state=failed,auto-restart --plain --no-legend | cut -d' ' -f1); do
    echo "$unit:$(systemctl show -p SourcePath,FragmentPath -- "$unit" | cut -d= -f2- | grep -v '^/run/' | grep -m1 .)"
    journalctl -b -q -o cat -n 40 -u "$unit" | grep -vE '^(Start|Mounting|Activating| +dmesg)' | tail -n 4 | sed 's/^/    /'
done
section jobs
systemctl list-jobs --no-legend
section warnings
journalctl -b -q -o cat -p warning _PID=1 | tail -n 50

section network
grep -rliE 'mac_?address|hwaddr|ATTR\{address\}|config"?: *"?disabled' \
    /etc/netplan /etc/systemd/network /etc/network /etc/NetworkManager /etc/udev/rules.d /etc/cloud/cloud.cfg.d
section ena-only
grep -rliE 'driver *[:=] *"?ena' /etc/netplan /etc/systemd/network
section end
