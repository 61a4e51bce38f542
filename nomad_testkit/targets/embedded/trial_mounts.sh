# Mounts proc and sysfs in the namespaces of a task.
unshare --mount --pid --ipc --uts --fork sh -ec '
    mount -t proc -o nosuid,nodev,noexec proc /mnt
    mount -t sysfs -o ro,nosuid,nodev,noexec sysfs /mnt'
