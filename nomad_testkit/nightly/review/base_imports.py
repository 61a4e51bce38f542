"""Make the tests of a base import its own packages, and not the branch's that `pip install -e` has installed."""

import json
import sys
from collections.abc import Iterator
from importlib.metadata import distributions
from pathlib import Path
from urllib.parse import unquote, urlsplit


def import_paths(top: Path, checkout: Path) -> Iterator[str]:
    """Yield the directories of a base's `checkout` that stand for those from which Python imports below `top`."""
    for entry in (*sys.path, *_editable_projects()):
        folder = Path(entry).resolve()
        if not folder.is_relative_to(top):
            continue
        of_base = checkout / folder.relative_to(top)
        # A review and its base have to run the same nomad_testkit.
        if of_base.is_dir() and not (of_base / "nomad_testkit").exists():
            yield str(of_base)


def _editable_projects() -> Iterator[str]:
    """Yield their directories; setuptools puts none on sys.path for a project without ``src``."""
    for distribution in distributions():
        source = json.loads(distribution.read_text("direct_url.json") or "{}")
        if source.get("dir_info", {}).get("editable"):
            yield unquote(urlsplit(source["url"]).path)
