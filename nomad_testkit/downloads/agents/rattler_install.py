"""Install one package without its dependencies: ``python rattler_install.py CHANNEL NAME SPEC [PREFIX]``.

Without a prefix it only looks whether the channel has the package. It runs in an environment of its own, which has
nothing but py-rattler.
"""

import asyncio
import os
import sys
from pathlib import Path

lazy import rattler


async def _install(channel: str, name: str, spec: str, prefix: str = "") -> None:

    solved = await rattler.solve([channel], [spec], virtual_packages=rattler.VirtualPackage.detect())
    package = [record for record in solved if record.name.normalized == name]
    if prefix:
        await rattler.install(package, prefix, cache_dir=Path(os.environ["CONDA_PKGS_DIRS"]), show_progress=False)


if __name__ == "__main__":
    try:
        asyncio.run(_install(*sys.argv[1:]))
    except Exception as error:  # rattler has an exception for each part of it
        sys.exit(f"{type(error).__name__}: {error}")
    os._exit(0)  # on a busy machine, a thread of rattler can crash Python while that shuts down
