#!/bin/bash
set -euo pipefail

for agent in consul nomad; do
  sudo python3 "$MODULES/install_$agent.py" --download-url "file://$MODULES/$agent.zip"
done
sudo python3 "$MODULES/setup_systemd_resolved.py"
