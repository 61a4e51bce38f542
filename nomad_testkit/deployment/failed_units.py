"""The files of a host's failed and crashing units, masked as `ami diff` masks them."""

import base64

from nomad_testkit.cluster.host import Host
from nomad_testkit.files.scripts import script, with_variables
from nomad_testkit.redaction.safe_units import masked_unit

FAILED_UNITS_FILE = "failed-units.txt"
_MOST_UNITS, _BYTES = 30, 1 << 16
_PRIVATE = "(not shown: not everybody may read this file)"


def failed_units(host: Host, *, timeout: float) -> str | None:
    """Return the unit file and the drop-ins of each unit that has failed or was restarted; None if there is none.

    Raises HostError.
    """
    parts = []
    command = with_variables(script(__file__, "failed_units.sh"), most_units=_MOST_UNITS, bytes=_BYTES)
    for line in host.run(command, sudo=True, check=False, timeout=timeout).stdout.splitlines():
        unit, path, content = line.split(" ")
        if content == "-":
            lines = [_PRIVATE]
        else:
            lines = [shown for shown, _ in masked_unit(base64.b64decode(content).decode(errors="replace"))]
        parts.append("\n".join([f"==> {path}, of {unit} <==", *lines, ""]))
    return "\n".join(parts) or None
