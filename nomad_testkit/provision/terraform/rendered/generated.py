"""The values in a state that a provider or the cloud has generated."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Mapping

from nomad_testkit.baseline.wording import general_but_networks
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.planned import without_indices
from nomad_testkit.provision.terraform.state import Resource, State
from nomad_testkit.redaction import LEAST

_GENERATORS = ("random_", "tls_", "time_")
_IDENTITIES = ("id", "arn", "name", "unique_id", "dns_name", "bucket", "key_id", "url")
_OF_THE_CLOUD = (
    (r"\b[a-z]+(-[a-z]+)?-[0-9a-f]{17}\b|(?<=/)[0-9a-f]{16,32}\b", "<id>"),
    (r"(:secret:[\w/+=.@<>-]+)-[A-Za-z0-9]{6}(?![\w/+=.@<*?-])", r"\1-??????"),
)
_LITERAL = re.compile(r"[\w.-]+")
"""A word such as an address, a zone or an id."""
_SHORTEST = 4
"""A shorter value is replaced only between separators of a name."""


class Generated:
    """Replaces generated values in texts."""

    def __init__(self, state: State, root: Module, source: str, passing: Iterable[str] = ()) -> None:
        """`source` is the configuration's text, and `passing` are further texts of this one deployment."""
        self._literals = set(_LITERAL.findall(source))
        self._modules = {module.prefix: module for module in root.walk()}
        self._random = dict.fromkeys(passing, "<this run>")
        self._identities: dict[str, str] = {}
        self.secrets: dict[str, str] = {}
        """The type of the resource that has generated each secret."""
        for resource in state.resources:
            if resource.type.startswith(_GENERATORS):
                self._add_random(resource)
        # Many resources have the id of the one that they configure, whose type is shorter.
        for resource in sorted(state.resources, key=lambda one: (len(one.type), one.address)):
            written = [value for name, value in resource.values.items() if self.is_written(resource, name)]
            for value in map(resource.values.get, _IDENTITIES):
                if isinstance(value, str) and value not in written and self._is_unique(value):
                    self._identities.setdefault(value, f"<{resource.address}>")

    def _is_unique(self, value: str) -> bool:
        return value not in self._random and len(value) >= LEAST and bool(re.search(r"\d|^arn:", value))

    def _add_random(self, resource: Resource) -> None:
        for name, value in resource.values.items():
            if self.is_written(resource, name) or not isinstance(value, str):
                continue
            text = value.strip().removeprefix(resource.values.get("prefix") or "")
            if text in ("", "none", "-") or name.endswith(("algorithm", "curve", "separator")):
                continue
            forms = [text, json.dumps(text)[1:-1], text.lower(), base64.b64encode(value.encode()).decode()]
            # As `jsonencode` escapes it.
            forms.append(re.sub("[<>&]", lambda char: f"\\u{ord(char[0]):04x}", forms[1]))
            forms += [line for line in text.splitlines() if not line.startswith("-----")]
            self._random |= dict.fromkeys(filter(None, forms), "<random>")
            if name.startswith("private_key") or (resource.type, name) == ("random_password", "result"):
                self.secrets[text] = resource.type

    def is_written(self, resource: Resource, attribute: str) -> bool:
        """Return whether the configuration sets an attribute."""
        if attribute in ("name", "bucket") and resource.values.get(f"{attribute}_prefix"):
            return False
        module = self._modules.get(f"{without_indices(resource.module)}." if resource.module else "")
        blocks = module.of_kind("resource", resource.type, resource.name) if module else []
        if not blocks:  # its file cannot be parsed
            return attribute not in _IDENTITIES and not resource.type.startswith(_GENERATORS)
        return any(attribute in block.body or block.dynamic(attribute) for block in blocks)

    def general(self, text: str) -> str:
        """Replace the generated parts of names, which then are the same if their resources move."""
        text = _replaced(text, self._random)
        for pattern, instead in _OF_THE_CLOUD:
            text = re.sub(pattern, instead, text)
        return general_but_networks(text)

    def with_addresses(self, text: str) -> str:
        """Like `general`, but name the resource of each id, and keep what only looks generated."""
        text = _replaced(_replaced(text, self._identities), self._random)
        pieces, done = [], 0
        for match in _LITERAL.finditer(text):
            if match[0] in self._literals and self.general(match[0]) != match[0]:
                pieces += [self.general(text[done : match.start()]), match[0]]
                done = match.end()
        return "".join([*pieces, self.general(text[done:])])


def _replaced(text: str, values: Mapping[str, str]) -> str:
    for value in sorted((value for value in values if value in text), key=len, reverse=True):
        if len(value) >= _SHORTEST:
            text = text.replace(value, values[value])
        else:
            text = re.sub(rf"(?<=[a-z][_-]){re.escape(value)}(?![A-Za-z0-9])", values[value], text)
    return text
