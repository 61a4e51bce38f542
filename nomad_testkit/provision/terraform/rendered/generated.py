"""The values in a state that a provider or the cloud has generated."""

import base64
import json
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any

from nomad_testkit.baseline.owners import without_owners
from nomad_testkit.baseline.wording import by_patterns, without_run_id, without_secret_suffixes
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.planned import strings_in, without_indices
from nomad_testkit.provision.terraform.rendered.chosen import PART, Chosen, parts_in
from nomad_testkit.provision.terraform.state import Resource, State
from nomad_testkit.redaction import LEAST

_GENERATORS = ("random_", "tls_", "time_")
_IDENTITIES = ("id", "arn", "name", "unique_id", "dns_name", "bucket", "key_id", "url")
_OF_EVERY_ACCOUNT = ("aws_default_vpc", "aws_default_subnet")
"""These only adopt what is there, with the same addresses in every deployment."""
_LITERAL = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+(?:Z|[+-][\d:]+)?|[\w.-]+")
"""A time, or a word such as an address, a zone or an id."""
_SHORTEST = 4
"""A shorter value is replaced only between separators of a name."""


class Generated:
    """Replaces generated values in texts."""

    def __init__(
        self,
        state: State,
        root: Module,
        source: str,
        passing: Iterable[str] = (),
        *,
        values: str = "",
        below: Iterable[tuple[State, Module]] = (),
    ) -> None:
        """`source` is the configuration's text, and `values` that of its files of values.

        `passing` are further texts of this one deployment, and `below` are the root modules that were applied before.
        """
        self._literals = set(_LITERAL.findall(source))
        self._literals_and_values = self._literals | set(_LITERAL.findall(values))
        self._spelled_parts = parts_in(source) | parts_in(values)
        self._modules = _by_prefix(root)
        self._random = dict.fromkeys(passing, "<this run>")
        self._identities: dict[str, str] = {}
        self._chosen = Chosen()
        self.secrets: dict[str, str] = {}
        """The type of the resource that has generated each secret."""
        for lower_state, lower_root in below:
            # A record cannot tell whether a resource of a lower root has moved, so its address is left out.
            self._add(lower_state, _by_prefix(lower_root), lambda resource: resource.type)
        self._add(state, self._modules, lambda resource: self.anonymous(resource.address))
        for resource in _owners_first(state):
            inputs = _inputs(resource, self._modules).values()
            for value in map(resource.values.get, _IDENTITIES):
                if isinstance(value, str) and value not in inputs and self._is_unique(value):
                    self._identities.setdefault(value, f"<{resource.address}>")

    def _add(self, state: State, modules: Mapping[str, Module], owner_of: Callable[[Resource], str]) -> None:
        of_the_cloud = []
        for resource in _owners_first(state):
            inputs = _inputs(resource, modules)
            computed = {name: value for name, value in resource.values.items() if name not in (*inputs, "tags_all")}
            if resource.type.startswith(_GENERATORS):
                self._add_random(resource, computed)
            elif resource.type.startswith("aws_") and resource.type not in _OF_EVERY_ACCOUNT:
                of_the_cloud.append((resource, computed, parts_in(" ".join(strings_in(inputs)))))
        for resource, computed, given in of_the_cloud:
            prefix = resource.values.get("name_prefix") or resource.values.get("bucket_prefix") or ""
            self._chosen.add_own(owner_of(resource), computed, given, prefix)
        for resource, computed, given in of_the_cloud:
            self._chosen.add_rest(owner_of(resource), computed, given)

    def _is_unique(self, value: str) -> bool:
        looks_unique = bool(re.search(r"\d|^arn:", value)) or self._chosen.has(value)
        return value not in self._random and len(value) >= LEAST and looks_unique

    def _add_random(self, resource: Resource, computed: Mapping[str, Any]) -> None:
        for name, value in computed.items():
            if not isinstance(value, str):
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
        return _is_written(resource, attribute, self._modules)

    def general(self, text: str) -> str:
        """Name each generated part after its resource, and keep what the configuration spells out."""
        return self._named(text, self._literals_and_values)

    def anonymous(self, text: str) -> str:
        """Replace all parts that are or look generated, so that a name stays the same if its resource moves."""
        return by_patterns(self._named(text, ()))

    def with_addresses(self, text: str) -> str:
        """Replace each whole id by the address of its resource. Files of values may be secret, and do not count."""
        return without_owners(self._named(_replaced(text, self._identities), self._literals))

    def _named(self, text: str, literals: Collection[str]) -> str:
        def spelled(word: re.Match[str]) -> str | None:
            # Some ids are recognized only in a path.
            return word[0] if word[0] in literals and by_patterns(f"/{word[0]}") != f"/{word[0]}" else None

        def chosen(part: re.Match[str]) -> str | None:
            return None if part[0] in self._spelled_parts else self._chosen.name_of(part)

        # Patterns remain for what no state has, such as the hosts of an auto scaling group and the default VPC.
        text = without_secret_suffixes(without_run_id(_replaced(text, self._random)))
        return _converted(text, _LITERAL, spelled, lambda rest: _converted(rest, PART, chosen, by_patterns))


def _by_prefix(root: Module) -> dict[str, Module]:
    return {module.prefix: module for module in root.walk()}


def _owners_first(state: State) -> list[Resource]:
    """Many resources have the id of the one that they configure, whose type is shorter."""
    return sorted(state.resources, key=lambda one: (len(one.type), one.address))


def _inputs(resource: Resource, modules: Mapping[str, Module]) -> dict[str, Any]:
    return {name: value for name, value in resource.values.items() if _is_written(resource, name, modules)}


def _is_written(resource: Resource, attribute: str, modules: Mapping[str, Module]) -> bool:
    if attribute in ("name", "bucket") and resource.values.get(f"{attribute}_prefix"):
        return False
    module = modules.get(f"{without_indices(resource.module)}." if resource.module else "")
    blocks = module.of_kind("resource", resource.type, resource.name) if module else []
    if not blocks:  # its file cannot be parsed
        return attribute not in _IDENTITIES and not resource.type.startswith(_GENERATORS)
    return any(attribute in block.body or block.dynamic(attribute) for block in blocks)


def _converted(
    text: str, pattern: re.Pattern[str], convert: Callable[[re.Match[str]], str | None], rest: Callable[[str], str]
) -> str:
    """Replace the matches for which `convert` has a result, and give the text between those to `rest`."""
    pieces, done = [], 0
    for match in pattern.finditer(text):
        if (converted := convert(match)) is not None:
            pieces += [rest(text[done : match.start()]), converted]
            done = match.end()
    return "".join([*pieces, rest(text[done:])])


def _replaced(text: str, values: Mapping[str, str]) -> str:
    for value in sorted((value for value in values if value in text), key=len, reverse=True):
        if len(value) >= _SHORTEST:
            text = text.replace(value, values[value])
        else:
            text = re.sub(rf"(?<=[a-z][_-]){re.escape(value)}(?![A-Za-z0-9])", values[value], text)
    return text
