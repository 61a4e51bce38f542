# Runs a task in the cgroup `trial`, with a separate root directory.
for file in /sys/fs/cgroup/trial/cgroup.procs /sys/fs/cgroup/*/trial/cgroup.procs; do
    [ ! -e $file ] || echo $$ > $file
done
unshare --mount --pid --ipc --uts --fork sh -ec '
    mount -t tmpfs task /mnt
    cd /mnt
    mkdir usr old proc
    mount --rbind /usr usr
    mount -t proc proc proc
    for folder in bin lib lib64; do ln -s usr/$folder $folder; done
    pivot_root . old
    umount --lazy /old
    exec /bin/true'
