# Denies the cgroup `trial` its devices, with the modules below $trial_folder.
# In a user namespace, the exec driver does without.
grep -q '^ *0 *0 *4294967295$' /proc/self/uid_map || exit 0
cd /sys/fs/cgroup
if [ -e cgroup.controllers ]; then folder=trial v2=True; else folder=devices/trial v2=False; fi
export PYTHONPATH=$trial_folder
python3 -c "from pathlib import Path; from nomad_testkit.ec2.machines.devices import deny_devices
deny_devices(Path('$folder'), v2=$v2)"
