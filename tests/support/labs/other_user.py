"""Run Python as a user without root: `other_user.py UID ARGUMENT...`.

Python and the checkout may be in directories that only root can enter. In a mount namespace, those are replaced by
open ones that contain nothing else, so the user gains no access to anything of root's.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import nomad_testkit


def needed() -> list[Path]:
    base = Path(sys._base_executable).parents[1]  # type: ignore[attr-defined]
    folders = {Path(sys.prefix), Path(sys.base_prefix), base, base.resolve(), Path.cwd()}
    checkout = Path(nomad_testkit.__file__).parents[1]
    return sorted(folders | {checkout / name for name in ("nomad_testkit", "examples", "fixtures")})


def open_the_way(folders: list[Path]) -> None:
    closed = {above for folder in folders for above in folder.parents if not above.stat().st_mode & 0o001}
    sources = {folder: os.open(folder, os.O_PATH) for folder in folders if closed & set(folder.parents)}
    for top in (folder for folder in closed if not closed & set(folder.parents)):
        subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", top], check=True)
    for folder, descriptor in sources.items():
        folder.mkdir(parents=True, exist_ok=True)
        source = f"/proc/{os.getpid()}/fd/{descriptor}"
        subprocess.run(["mount", "--no-canonicalize", "--bind", source, folder], check=True)


def main(user: int, arguments: list[str]) -> None:
    here = Path.cwd()
    open_the_way(needed())
    os.chdir(here)
    home = Path(tempfile.mkdtemp(dir=here, prefix="home-"))
    os.chown(home, user, user)
    environment = {"HOME": str(home), "TMPDIR": str(home), "USER": "tester", "PATH": "/usr/bin:/bin"}
    environment |= {name: os.environ[name] for name in ("PYTHONPATH",) if name in os.environ}
    os.setgroups([])
    os.setgid(user)
    os.setuid(user)
    os.execve(sys.executable, [sys.executable, *arguments], environment)


def command(user: int, *arguments: str) -> list[str]:
    """Return the command that runs Python with these arguments as a user."""
    return ["unshare", "--mount", sys.executable, __file__, str(user), *arguments]


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
