"""What the downloads of releases and of source images share."""

import sys
import tempfile
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.modules.bundle import host_scripts
from nomad_testkit.programs import complete

BUSY = frozenset({408, 425, 429, 500, 502, 503, 504})


def verify_signature(
    url: str, sums: bytes, signature: bytes, key: str | Path | None, *, error: type[TestkitError], remedy: str
) -> None:
    """Raise `error` unless the checksums from `url` are signed with the key in a file, or else with HashiCorp's."""
    check = next(path for path in host_scripts() if path.name == "host_signature.py")
    options = ["--key", str(Path(key).expanduser().absolute())] if key else []
    with tempfile.TemporaryDirectory(prefix="nomad-testkit-signature-") as folder:
        Path(folder, "sums").write_bytes(sums)
        Path(folder, "sums.sig").write_bytes(signature)
        done = complete(sys.executable, check, *options, f"{folder}/sums", f"{folder}/sums.sig", error=error)
    if done.returncode:
        raise error(f"the signature of {url} is refused: {done.stderr.strip()}; {remedy}")


def mib(size: int) -> str:
    return f"{size / 2**20:.0f} MiB"


def with_reason(progress: Progress, why: str) -> Progress:
    """Return the progress of a fallback: its first line, which says what is done instead, also says why."""
    prefix = f"{why}; "

    def report(line: str) -> None:
        nonlocal prefix
        line, prefix = prefix + line, ""
        progress(line)

    return report
