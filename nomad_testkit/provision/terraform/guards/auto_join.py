"""Find the existing instances that the hosts of a plan would join by cloud auto-join."""

import base64
import gzip
import json
import os
import re
import zlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from nomad_testkit.provision.apply import DiscoveryTag
from nomad_testkit.provision.join_tags import ANY, JoinTag, join_tags
from nomad_testkit.provision.terraform.config.configuration import discovery_arguments
from nomad_testkit.provision.terraform.config.module_tree import SUFFIXES, Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.planned import UNKNOWN, Planned, strings_in

_HOSTS = (
    *("aws_instance", "aws_spot_instance_request", "aws_launch_template", "aws_launch_configuration"),
    "aws_autoscaling_group",
)
_NOT_FOR_HOSTS = (*SUFFIXES, ".tfvars", ".tfvars.json", ".md", ".rst", ".tfstate", ".backup")
_MOST_BYTES = 2**20


def planned_joins(plan: Mapping[str, Any], root: Module, known: Iterable[JoinTag] = ()) -> set[JoinTag]:
    """Return the tags that a plan's hosts may join, besides those that are `known`; each has a key and a value."""
    planned = Planned.every(plan)
    hosts = [one for one in planned if one.type in _HOSTS]
    variables = set(strings_in(plan.get("variables")))
    # Files in S3 and parameters are configuration too; data sources hold the parts of user data.
    texts = {*strings_in([one.after for one in planned]), *variables}
    if any(map(_hides_user_data, hosts)):
        rendered = [one.after.get("rendered") for one in Planned.already_read(plan)]
        texts |= {*strings_in(rendered), *_sources(root)}
    found = {*known, *(tag for text in texts for tag in join_tags(_decoded(text)))}
    whole = {tag for tag in found if tag.is_whole}
    borne = {pair for host in hosts for pair in _tags_of(host.after)}
    # Servers bear the tag that they join. Once that one is known, a template without a key is its template.
    identified = any((tag.key, tag.value) in borne for tag in whole)
    for tag in found - whole:
        if ANY not in tag.key or not identified:
            pairs = [pair for pair in borne if tag.matches(*pair)]
            if ANY not in tag.key and not any(key == tag.key for key, _ in borne):  # clients of other servers
                pairs = [(tag.key, text) for text in variables if _is_tag_value(text) and tag.matches(tag.key, text)]
            whole |= {JoinTag(key, value, tag.region) for key, value in pairs}
    return whole


def _is_tag_value(text: str) -> bool:
    return bool(re.fullmatch(r"[\w.:/=+@-]{1,256}", text))


def _hides_user_data(host: Planned) -> bool:
    """Return whether a plan lacks a host's user data; the AWS provider shows only a hash of some."""
    values = [*host.values("user_data"), *host.values("user_data_base64")]
    readable = [one for one in values if one is not UNKNOWN and not re.fullmatch(r"[0-9a-f]{40}", one)]
    return bool(values) and not readable


def _sources(root: Module) -> Iterator[str]:
    """Yield the texts that user data can be made of: arguments, and the other files in the modules' folders."""
    for module in root.walk():
        # The plan has the values of the root's variables; their defaults may be overridden.
        blocks = [one for one in module.blocks if one.kind != "variable" or (module.parent and _is_used(module, one))]
        yield from strings_in([block.body for block in blocks if block.kind != "output" or module.parent])
        yield from module.unread.values()
    for folder in {module.folder for module in root.walk()}:
        for place, folders, names in os.walk(folder):
            folders[:] = [name for name in folders if not name.startswith(".")]
            for path in (Path(place, name) for name in names if not name.endswith(_NOT_FOR_HOSTS)):
                if path.is_file() and path.stat().st_size < _MOST_BYTES:
                    yield path.read_text(errors="replace")


def _is_used(module: Module, variable: Any) -> bool:
    return variable.labels[0] not in module.call


def _decoded(text: str) -> str:
    """Return a text, or what it encodes in Base64, perhaps compressed."""
    with suppress(ValueError, OSError, EOFError, zlib.error):
        data = base64.b64decode(text, validate=True)
        return (gzip.decompress(data) if data.startswith(b"\x1f\x8b") else data).decode()
    return text


def _tags_of(values: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the known tags that a resource gives to instances."""
    specified = [one.get("tags") for one in values.get("tag_specifications") or ()]
    for tags in (values.get("tags"), values.get("tags_all"), values.get("tag"), *specified):
        pairs = [(one.get("key"), one.get("value")) for one in tags if one] if isinstance(tags, list) else []
        yield from ((key, value) for key, value in (tags.items() if isinstance(tags, dict) else pairs) if key and value)


def terraform_tags(example: TerraformExample) -> list[DiscoveryTag]:
    """List the discovery tags of a Terraform configuration, as far as they are known before it is applied.

    They come from its variables, and from literal or variable arguments of its modules.
    """
    variables = example.variables
    pairs = [
        (str(variables[key]), str(variables.get(key.replace("_key", "_value")) or ""))
        for key in variables
        if key.endswith("cluster_tag_key") and variables[key]
    ]
    arguments = discovery_arguments(example.folder)
    pairs += [(_value_of(key, variables), _value_of(value, variables)) for key, value in arguments]
    pairs += [(tag.key, tag.value) for tag in join_tags(json.dumps(dict(variables), default=str)) if tag.is_whole]
    # A run sets its own value of this variable unless the user has.
    chosen = example.given.get("cluster_tag_value") or "cluster_tag_value" in example.assigned
    own = not chosen and variables.get("cluster_tag_value")
    return [DiscoveryTag(key, value) for key, value in dict.fromkeys(pairs) if key and value and value != own]


def _value_of(expression: str, variables: Mapping[str, Any]) -> str:
    """Return the value of a quoted string, or of a variable if it is known."""
    name = re.search(r"\bvar\.(\w+)", expression)
    return str(variables.get(name[1]) or "") if name else expression.strip('"')
