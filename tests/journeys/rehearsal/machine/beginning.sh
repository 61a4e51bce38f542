# How a user's first day begins; the test appends their commands.
set -euo pipefail
trap 'echo "failed: $BASH_COMMAND"' ERR
TESTKIT=$(echo /opt/rehearsal/wheels/nomad_testkit-*.whl)
facts="sudo python3 /opt/rehearsal/machine_facts.py"
said=/var/log/rehearsal/said
unharmed=true

# Run a command, and then look at the machine and the repository.
typed() {
    echo "[$SECONDS s] \$ $*"
    local status=0
    "$@" 2>&1 | sudo tee --append $said || status=$?
    $facts compare || unharmed=false
    # Python and its libraries cache files in an environment. The user can delete those while the directories are theirs.
    if sudo find . ! -user ada ! \( -path './.venv/*' -type f \) -printf 'root has kept %p\n' | grep .; then
        unharmed=false
    fi
    [ $status = 0 ] || { echo "the command has failed with status $status"; exit 1; }
}

# A terminal still opens, a service still starts, and each new package was announced.
finish() {
    python3 -c 'import os; os.openpty()'
    sudo systemd-run --quiet --wait true
    for package in $(sed -n 's/^Commandline: .*--no-install-recommends//p' /var/log/apt/history.log); do
        grep --quiet "installing missing system packages:.* $package\b" $said || { echo "nobody named $package"; exit 1; }
    done
    sed 's/^/served: /' /var/log/vendor-sites.log | grep --invert-match --extended-regexp '/(pool|dists)/'
    echo "[$SECONDS s] unharmed: $unharmed"
    $unharmed
}

test "$(cat /proc/1/comm)" = systemd
test "$(findmnt --noheadings --output PROPAGATION /dev/pts)" = shared
test "$(findmnt --noheadings --output FSTYPE /tmp)" = tmpfs
test -z "$(ip route show default)"

cd ~/cluster
git config --global user.name Ada
git config --global user.email ada@example.com
git init --quiet --initial-branch main
git add --all
git commit --quiet --message "Add a Nomad cluster"
$facts first
