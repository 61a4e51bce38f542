"""Turn the attributes of a resource, and its rendered user data, into facts that may be shown."""

import base64
import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cache
from typing import Any

import botocore.session

from nomad_testkit.baseline.record import Facts, Value
from nomad_testkit.baseline.wording import checksum
from nomad_testkit.ec2.api.user_data import decompressed
from nomad_testkit.provision.terraform.rendered.generated import Generated
from nomad_testkit.provision.terraform.state import Resource
from nomad_testkit.redaction import HIDDEN, hide_known, is_secret_name
from nomad_testkit.redaction.arguments import hide_secret_arguments, without_secret_arguments
from nomad_testkit.redaction.safe_code import masked_code, words_in

_DEFAULT = re.compile(r"[A-Za-z_-]{1,24}\d?")
"""What a provider's default looks like; other texts that the configuration does not set are computed."""
_PLACEHOLDERS = "id name network run host zone address time random this module true false null"
_OF_AWS = """
    arn aws amazonaws com iam ec2 s3 root Latest Default Version Id Statement Sid Effect Allow Deny Action NotAction
    Resource NotResource Principal NotPrincipal AWS Service Federated Condition
"""
_NUMBER = re.compile(r"\d{1,5}|\d{12}")
"""A port, a size, or an account."""
_ARGUMENT = re.compile(r"[a-z][a-z0-9_]*")
_ENCODED = re.compile(r"[A-Za-z0-9+/]{40,}={0,2}")


class Attributes:
    """Makes the facts of one deployment. Every text shows only the words that the configuration has, or AWS's own."""

    def __init__(self, generated: Generated, source: str) -> None:
        """`source` is the text of the configuration and its templates, without files of values."""
        self._generated = generated
        self._public = words_in(f"{source} {_PLACEHOLDERS}") | words_in(source.replace("\\n", " ")) | _words_of_aws()

    def of(self, resource: Resource) -> Facts:
        """Return what the configuration sets of a resource, and the provider's defaults."""
        facts = {}
        for name, value in resource.values.items():
            if name == "tags_all":
                own = resource.values.get("tags") or {}
                value = {key: one for key, one in (value or {}).items() if key not in own}
            elif not self._generated.is_written(resource, name):
                if _is_default(resource, name):  # the provider has chosen it
                    is_secret = name in resource.sensitive or (isinstance(value, str) and is_secret_name(name))
                    facts[name] = self.fact(name, value, is_sensitive=True) if is_secret else value
                continue
            fact = self.fact(name, value, is_sensitive=name in resource.sensitive)
            if fact not in (None, "", []):
                facts[name] = fact
        return facts

    def fact(self, name: str, value: Any, *, is_sensitive: bool) -> Value:
        """Return a value; a collection or a longer text becomes a list of lines."""
        if value is None or isinstance(value, bool) or (isinstance(value, int | float) and not is_sensitive):
            return value
        if value and (is_sensitive or is_secret_name(name)) and not name.startswith("user_data"):
            text = value if isinstance(value, str) else json.dumps(value, sort_keys=True)
            return self._with_checksum(_without_keys(self._generated.with_addresses(text)), HIDDEN)
        value = _parsed(value)
        if isinstance(value, str) and (name.startswith("user_data") or "\n" in value):
            # Twice: a generated key may be encoded within it.
            text = _unpacked(self._generated.with_addresses(_decoded(value) or value))
            text = _without_keys(self._generated.with_addresses(text))
            return list(map(self._masked, text.splitlines(), hide_secret_arguments(text).splitlines(), strict=False))
        if isinstance(value, dict):
            return sorted(self._pairs(value, is_block=False))
        if isinstance(value, list):
            return self._items(name, value)
        return self._line(name, value)

    def _pairs(self, values: Mapping[str, Any], *, is_block: bool) -> Iterator[str]:
        for key, value in values.items():
            if value not in (None, "", [], {}) and not key.startswith("nomad-testkit-"):
                # The provider names the arguments of a block, and the user the keys of a map.
                shown = key if is_block and _ARGUMENT.fullmatch(key) else self._line("", key)
                yield f"{shown}={self._line(key, value)}"

    def _items(self, name: str, values: list[Any]) -> list[str]:
        shown = without_secret_arguments([one if isinstance(one, str) else "" for one in values])
        return sorted(
            self._masked(one, HIDDEN) if text == HIDDEN else self._line(name, one, is_block=True)
            for one, text in zip(values, shown, strict=True)
        )

    def _line(self, name: str, value: Any, *, is_block: bool = False) -> str:
        value = _parsed(value)
        if isinstance(value, dict):
            return f"{{{' '.join(sorted(self._pairs(value, is_block=is_block)))}}}"
        if isinstance(value, list):
            items = self._items(name, value)
            return items[0] if len(items) == 1 else f"[{', '.join(items)}]"
        text = self._generated.with_addresses(value) if isinstance(value, str) else json.dumps(value)
        if is_secret_name(name) and text and not isinstance(value, bool):
            return HIDDEN
        return self._masked(" ".join(_without_keys(text).split()))

    def _masked(self, line: str, in_context: str = "") -> str:
        """Show only the words that the configuration has too: all others come from variables or data sources."""
        shown = masked_code(in_context or line, lambda word: word in self._public or bool(_NUMBER.fullmatch(word)))
        return self._with_checksum(line, shown)

    def _with_checksum(self, line: str, shown: str) -> str:
        """Add a byte that changes with the hidden words, but for random ones that the configuration does not have."""
        lasting = [word for word in words_in(line) - words_in(shown) if word in self._public]
        lasting += words_in(masked_code(line)) - words_in(shown)
        return f"{shown} (checksum {checksum(' '.join(sorted(lasting)), 2)})" if lasting else shown


@cache
def _words_of_aws() -> frozenset[str]:
    """Return the words of policies, of regions, and of the values that EC2 defines, such as the types of instances."""
    session = botocore.session.get_session()
    shapes = session.get_service_data("ec2")["shapes"].values()
    values = [value for shape in shapes for value in shape.get("enum", ())]
    return frozenset(words_in(" ".join([_OF_AWS, *values, *session.get_available_regions("ec2")])))


def _is_default(resource: Resource, name: str) -> bool:
    value = resource.values[name]
    if not resource.type.startswith("aws_") or name.endswith(("id", "state", "status", "count", "name")):
        return False
    return isinstance(value, int) or (isinstance(value, str) and bool(_DEFAULT.fullmatch(value)))


def _parsed(value: Any) -> Any:
    """Parse a document in JSON, such as a policy, whose layout does not matter."""
    if isinstance(value, str) and value.lstrip().startswith(("{", "[")):
        with suppress(ValueError, RecursionError):
            return json.loads(value)
    return value


def _decoded(text: str) -> str:
    """Decode base64 and gzip; empty unless that gives several lines of text."""
    try:
        content = decompressed(base64.b64decode(text, validate=True))
        return content.decode() if b"\n" in content.strip() else ""
    except ValueError:
        return ""


def _unpacked(text: str) -> str:
    """Decode the files that user data carries."""
    return _ENCODED.sub(lambda part: f"\n{inner}\n" if (inner := _decoded(part[0])) else part[0], text)


def _without_keys(text: str) -> str:
    """Hide certificates and keys, which span lines, and in which short parts look like words."""
    text = re.sub(r"(?s)-----BEGIN [A-Z0-9 ]+-----.*?-----END [A-Z0-9 ]+-----", HIDDEN, text)
    return re.sub(r"\bAAAA[A-Za-z0-9+/]{40,}=*", HIDDEN, hide_known(text))
