"""Tell a file that is missing from one that this user may not look at."""

from pathlib import Path


def exists(path: Path) -> bool:
    """Return whether a file exists. Raise OSError if that cannot be told, as Path.exists did before Python 3.14."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    return True
