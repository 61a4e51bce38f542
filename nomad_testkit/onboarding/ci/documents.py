"""Read the YAML files of a CI system."""

from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

import yaml

from nomad_testkit.onboarding.repository.files import text_of


@dataclass(frozen=True, slots=True)
class Reference:
    """GitLab's ``!reference [job, key]``."""

    keys: tuple[str, ...]


class _Loader(yaml.SafeLoader):
    def compose_node(self, parent: Any, index: Any) -> Any:
        """Let an anchor be defined again, as YAML and GitLab do."""
        if not self.check_event(yaml.AliasEvent):
            self.anchors.pop(self.peek_event().anchor, None)  # type: ignore[no-untyped-call]
        return super().compose_node(parent, index)


def _reference(loader: yaml.SafeLoader, node: Any) -> Reference:
    return Reference(tuple(map(str, loader.construct_sequence(node))))


_Loader.add_constructor("!reference", _reference)


@lru_cache(maxsize=256)
def _documents(text: str) -> list[Any]:
    """The parser is slow, and each check asks for the same files."""
    return [one for one in yaml.load_all(text, _Loader) if one is not None] or [{}]


def read_document(file: Path) -> dict[Any, Any] | None:
    """Return a file's mapping, after GitLab's header if it has one; None if the file has none, or cannot be read."""
    try:
        documents = _documents(text_of(file))
    except OSError, ValueError, RecursionError, yaml.YAMLError:
        return None
    return documents[-1] if isinstance(documents[-1], dict) and file.is_file() else None
