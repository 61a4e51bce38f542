#!/bin/sh
# Copies this checkout and the cached agents and images to a new machine's files, and installs there what the README's
# first command installs: the machine will have no network.
set -eu
# The tox that runs this test has set it, and the new machine's would put its environment there.
unset TOX_WORK_DIR
new=$1/root
cd "$(dirname "$0")/../../.."
mkdir -p "$new/nomad_testkit" "$new/.cache/nomad-testkit"
git ls-files -z --cached --others --exclude-standard | xargs -0 cp --parents --no-dereference -t "$new/nomad_testkit"
# Neither tools, which are for this machine's Python, nor locks and what another run is making at the moment.
tar -C "${NOMAD_TESTKIT_CACHE:-$HOME/.cache/nomad-testkit}" --anchored --no-wildcards-match-slash \
    --exclude=./tools --exclude='./*/.*' -c . |
    tar -C "$new/.cache/nomad-testkit" -x
# Whatever this machine trusts, to reach the same package indexes.
cp /etc/ssl/certs/ca-certificates.crt "$1/etc/ssl/certs"
chroot "$1" sh -ec 'export PATH=/usr/local/bin:/usr/sbin:/usr/bin && cd /root/nomad_testkit && python3 -m nomad_testkit.setup tox -e colocated --notest'
