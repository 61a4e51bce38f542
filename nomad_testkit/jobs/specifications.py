"""Find the specifications that lie among a project's jobs: of namespaces, node pools, policies, variables, volumes.

Nomad requires no suffix, so their kind follows from what is at their top level.
"""

import json
import logging
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from nomad_testkit import substitutions
from nomad_testkit.errors import UsageError
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.syntax import ParseError
from nomad_testkit.jobs.files import read_text

logger = logging.getLogger(__name__)

Kind = Literal["namespace", "node pool", "ACL policy", "variable", "host volume", "CSI volume"]
KINDS: tuple[Kind, ...] = ("namespace", "node pool", "ACL policy", "variable", "host volume", "CSI volume")
"""Each may need those before it."""

_LARGEST = 1 << 18
_OF_VARIABLES = (".nv.json", ".nv.hcl")
"""The suffixes that `nomad var init` gives."""
_HINT = re.compile(r"""(?mi)^[\s{]*"?(items|node_pool|namespace|host_volume|plugin|name|type)"?\s*[={":]""")
_OF_NAMESPACE = {"name", "description", "quota", "meta", "capabilities", "node_pool_config", "vault", "consul"}
_OF_POLICY = {"namespace", "node", "node_pool", "agent", "operator", "quota", "host_volume", "plugin", "sentinel"}
_OF_VARIABLE = {"path", "namespace", "items", "createindex", "modifyindex", "createtime", "modifytime", "lock"}
_POLICY_WORDS = re.compile(r"(?i)^policy[._-](?!hcl$|json$)|((^|[._-])(nomad|acl|policy|hcl|json))+$")
"""What the name of a policy's file has besides the name of its job."""


@dataclass(frozen=True, slots=True)
class Specification:
    """A file for one of Nomad's commands, such as `nomad var put`."""

    file: Path
    kind: Kind
    name: str
    """The path of a variable. A policy is named after its file, so that of ``policy.hcl`` is empty."""
    namespace: str = "default"
    items: dict[str, Any] = field(default_factory=dict, repr=False, compare=False)
    """Those of a variable."""


def specifications(files: Iterable[Path]) -> list[Specification]:
    """Return those of some files that are specifications, in the order in which they are applied."""
    found: list[Specification] = []
    for file in files:
        try:
            if file.is_file():
                found += _read(file)
        except (OSError, UsageError, ValueError, TypeError, RecursionError) as error:
            if file.name.endswith(_OF_VARIABLES):  # any other file may be something else
                # Only these two are known not to quote the file, which has secrets.
                why = error if isinstance(error, ParseError | UsageError) else "it cannot be read as one"
                substitutions.state(f"the variable in {file.name} is not applied: {why}", logger.warning)
    return sorted(found, key=lambda one: KINDS.index(one.kind))


def _read(file: Path) -> Iterator[Specification]:
    if file.stat().st_size > _LARGEST:
        raise UsageError(f"it has more than {_LARGEST >> 10} KiB")
    text = read_text(file)
    is_json = text.lstrip().startswith("{")
    is_likely = _HINT.search(text) and not re.search(r'(?m)^\s*job\s+"', text)
    if not (is_json or is_likely):  # HCL is slow to parse
        return
    top = Block.parse(text, str(file), is_json=is_json)
    keys = {key.lower(): key for key in top.keys()}  # noqa: SIM118 - it is no dict

    def word(key: str) -> str:
        value = top.value(keys[key]) if key in keys else None
        return value if isinstance(value, str) and "${" not in value else ""

    namespace = word("namespace") or "default"
    if "items" in keys and keys.keys() <= _OF_VARIABLE and word("path"):
        items = json.loads(text)[keys["items"]] if is_json else _items(top, keys["items"])
        yield Specification(file, "variable", word("path"), namespace, dict(items))
    elif word("type") in ("host", "csi") and (word("id") or word("name")):
        if word("type") == "csi":
            yield Specification(file, "CSI volume", word("id") or word("name"), namespace)
        else:
            yield Specification(file, "host volume", word("name"), namespace)
    elif word("name") and keys.keys() <= _OF_NAMESPACE:
        yield Specification(file, "namespace", word("name"))
    elif keys.keys() <= _OF_POLICY and _has_rules(top):
        yield Specification(file, "ACL policy", _POLICY_WORDS.sub("", file.name).partition(".")[0])
    elif keys.keys() == {"node_pool"}:
        yield from (Specification(file, "node pool", pool.labels[0]) for pool in top.nested("node_pool", 1))


def _items(top: Block, key: str) -> dict[str, Any]:
    """Return a variable's items, which may be an object or a block."""
    if isinstance(value := top.value(key), dict):
        return value
    return {name: block.value(name) for block in top.nested(key) for name in block.keys()}  # noqa: SIM118


def _has_rules(top: Block) -> bool:
    """Return whether a file has a rule that only Nomad's policies have; Consul's have `node` and `agent` too."""
    blocks = [block for kind in ("namespace", "host_volume", "node_pool") for block in top.nested(kind, 1)]
    return any({"policy", "capabilities", "variables"} & block.body.keys() for block in blocks)
