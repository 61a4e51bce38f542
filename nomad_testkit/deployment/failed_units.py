"""The files of a host's failed and crashing units, masked as `ami diff` masks them."""

from __future__ import annotations

import base64

from nomad_testkit.cluster.host import Host
from nomad_testkit.redaction.safe_units import masked_unit

FAILED_UNITS_FILE = "failed-units.txt"
_MOST_UNITS, _BYTES = 30, 1 << 16
_PRIVATE = "(not shown: not everybody may read this file)"

# A unit in a crash loop is active for moments, so its restarts count too.
_SCRIPT = rf"""
{{ systemctl list-units --state=failed,auto-restart --plain --no-legend | awk '{{print $1}}'
  systemctl show -p Id,NRestarts '*.service' | awk -v RS= '/NRestarts=[1-9]/' | sed -n 's/^Id=//p'
}} | awk '!seen[$0]++' | head -n {_MOST_UNITS} | while read -r unit; do
  for file in $(systemctl show -p FragmentPath,DropInPaths --value -- "$unit"); do
    [ -f "$file" ] || continue
    real=$(readlink -f "$file"); closed=$(find "$real" ! -perm -o=r); folder=$real
    while folder=${{folder%/*}}; [ -n "$folder" ]; do closed=$closed$(find "$folder" -prune ! -perm -o=x); done
    printf '%s %s ' "$unit" "$file"
    if [ -n "$closed" ]; then echo -; else head -c {_BYTES} "$file" | base64 -w 0; echo; fi
  done
done
"""


def failed_units(host: Host, *, timeout: float) -> str | None:
    """Return the unit file and the drop-ins of each unit that has failed or was restarted; None if there is none.

    Raises HostError.
    """
    parts = []
    for line in host.run(_SCRIPT, sudo=True, check=False, timeout=timeout).stdout.splitlines():
        unit, path, content = line.split(" ")
        if content == "-":
            lines = [_PRIVATE]
        else:
            lines = [shown for shown, _ in masked_unit(base64.b64decode(content).decode(errors="replace"))]
        parts.append("\n".join([f"==> {path}, of {unit} <==", *lines, ""]))
    return "\n".join(parts) or None
