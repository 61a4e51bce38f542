"""A micromamba for tests of packages."""

from pathlib import Path


class FakeConda:
    """A `micromamba` that runs a shell script in the prefix that it shall fill."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.parent.mkdir()
        self.answers("echo nothing provides it; exit 1")

    def answers(self, script: str) -> None:
        self.path.write_text(
            f"""#!/bin/sh
            echo "$@" >> '{self.path}.said'
            while [ "$1" != --prefix ]; do shift; done; prefix=$2
            {script}
            """
        )
        self.path.chmod(0o755)

    @property
    def said(self) -> list[str]:
        said = Path(f"{self.path}.said")
        return said.read_text().splitlines() if said.exists() else []
