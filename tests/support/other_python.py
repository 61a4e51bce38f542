"""Run a command with another Python, this checkout and its `unit` group: ``python other_python.py 3.15 pytest …``.

That Python comes from conda-forge, which more machines reach than the site that uv downloads one from.
With ``--lowest`` first, the package gets the oldest dependencies that it allows, instead of the locked ones.
"""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import rattler

from nomad_testkit.downloads.cache import Cache


def main(version: str, *command: str, lowest: bool) -> None:
    """Become the command, in a virtual environment that is part of this one."""
    key = {"python": version}
    folder = Cache().get("python", key, lambda content: asyncio.run(_install(version, content)), print)
    environment = Path(sys.prefix, f"python{version}")
    uv = Path(sys.prefix, "bin", "uv")
    subprocess.run([uv, "venv", "--quiet", "--clear", "--python", folder / "bin" / "python", environment], check=True)
    own = {**os.environ, "VIRTUAL_ENV": str(environment), "PATH": f"{environment}/bin{os.pathsep}{os.environ['PATH']}"}
    pins = environment / "lowest.txt" if lowest else Path(".ci/constraints.txt")
    if lowest:
        resolve = ["--resolution", "lowest-direct", "--output-file", str(pins), "pyproject.toml"]
        subprocess.run([uv, "pip", "compile", "--quiet", *resolve], env=own, check=True)
    install = ["--constraint", str(pins), "--editable", ".", "--group", "unit"]
    subprocess.run([uv, "pip", "install", "--quiet", *install], env=own, check=True)
    os.execvpe(command[0], command, own)


async def _install(version: str, folder: Path) -> None:
    packages = await rattler.solve(
        ["conda-forge"], [f"python {version}.*"], virtual_packages=rattler.VirtualPackage.detect()
    )
    await rattler.install(packages, folder, show_progress=False)
    # Python writes these anew, which the cache would take for damage.
    for compiled in list(folder.rglob("*.pyc")):
        compiled.unlink()


if __name__ == "__main__":
    is_lowest = sys.argv[1] == "--lowest"
    main(*sys.argv[2 if is_lowest else 1 :], lowest=is_lowest)
