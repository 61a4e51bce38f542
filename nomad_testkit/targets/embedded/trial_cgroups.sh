# Creates the cgroup `trial`, with limits for a task.
cd /sys/fs/cgroup
if [ -e cgroup.controllers ]; then
    # One by one, since runc does without those that the machine lacks; the limits below need two of them.
    for name in cpu cpuset memory pids; do echo +$name > cgroup.subtree_control || true; done
    mkdir -p trial
    echo 64M > trial/memory.max
    echo 50 > trial/cpu.weight
else
    mkdir -p cpu/trial cpuset/trial devices/trial memory/trial
    for file in cpuset.cpus cpuset.mems; do cat cpuset/$file > cpuset/trial/$file; done
    echo 64M > memory/trial/memory.limit_in_bytes
    echo 512 > cpu/trial/cpu.shares
fi
