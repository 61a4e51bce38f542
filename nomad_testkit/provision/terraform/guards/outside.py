"""What a Terraform configuration does outside the target: other providers, provisioners, and files elsewhere."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from nomad_testkit.files.hcl import unquoted
from nomad_testkit.provision.terraform.config.module_tree import Block, Module
from nomad_testkit.provision.terraform.config.origins import origins, parts

_CONTAINED = {
    f"hashicorp/{name}"
    for name in ("aws", "archive", "cloudinit", "local", "null", "random", "template", "terraform", "time", "tls")
}
"""Providers that act on the target, in the state or in the run's copy; `terraform` is the built-in one."""
_USERS = ("resource", "data", "ephemeral", "action")
_FILES = {"local_file": "filename", "local_sensitive_file": "filename", "archive_file": "output_path"}
_GAP = r"(?:\s|/\*.*?\*/)"
_IN_TEXT = {
    "provider": rf'(?<![\w.-])(?:{"|".join(_USERS)}|provider){_GAP}+"?([^\W_][\w-]*?)(?:_[\w-]*)?"?{_GAP}*'
    rf'(?:(?<=["\s/])"?[\w-]+"?{_GAP}*)?\{{',
    "provisioner": rf'\bprovisioner{_GAP}*"?([\w-]+)"?{_GAP}*\{{',
    "source": r'([\w-]+)\s*=\s*\{[^{}]*\bsource\s*=\s*"(?:registry\.[\w.]+/)?([\w./-]+/[\w-]+)"',
}


def outside(root: Module, values: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the name of each thing that acts outside the target, such as ``vault``, with the places that use it.

    `values` are those of the root variables. A block counts even if its `count` is 0: only a plan could tell.
    """
    found: dict[str, list[str]] = {}
    for module in root.walk():
        for name, place in dict.fromkeys([*_in_blocks(module, values), *_in_texts(module)]):
            found.setdefault(name, []).append(module.prefix + place)
    if root.installed and any(module.unread for module in root.walk()):
        for path in root.folder.glob(".terraform/providers/*/*/*"):
            if f"{path.parent.name.replace('opentofu', 'hashicorp')}/{path.name}" not in _CONTAINED:
                found.setdefault(path.name, ["installed by init"])
    return dict(sorted(found.items()))


def _in_blocks(module: Module, values: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    checked = [data for check in module.of_kind("check") for data in check.nested("data", 2)]
    for block in (*module.blocks, *checked):
        yield from ((provisioner.labels[0], block.address) for provisioner in block.nested("provisioner", 1))
        if block.kind in _USERS:
            chosen = re.search(r"[\w-]+", str(block.body.get("provider", "")))
            source = module.provider_source(chosen[0] if chosen else block.labels[0].partition("_")[0])
            if source not in _CONTAINED:
                yield source.rpartition("/")[2], block.address
            elif _reaches_out(module, block, values):
                yield block.labels[0], block.address
        elif block.kind == "import":  # `destroy` would delete what it adopts
            yield "import", f"import of {str(block.body.get('to')).strip('${}')}".replace('"', "")
        elif block.kind == "provider" and module.provider_source(block.labels[0]) == "hashicorp/aws":
            yield from [("endpoints", block.address)] if _has_own_endpoints(module, block, values) else []


def _has_own_endpoints(module: Module, provider: Block, values: Mapping[str, Any]) -> bool:
    """Return whether an AWS provider may call other hosts than AWS's, which no proxy or account limit covers."""
    dynamic = [block for block in provider.nested("dynamic", 1) if block.labels == ("endpoints",)]
    blocks = [*provider.nested("endpoints"), *(content for block in dynamic for content in block.nested("content"))]
    urls = [url for block in blocks for name, url in block.body.items() if not name.startswith("__")]
    texts = [text for url in urls for text in _texts(module, url, values)]
    return any(not re.search(r'\.(amazonaws\.com(\.cn)?|api\.aws)/?"?$', text) for text in texts)


def _reaches_out(module: Module, block: Block, values: Mapping[str, Any]) -> bool:
    """Return whether a block of a contained provider is one of its exceptions."""
    type_, body = block.labels[0], block.body
    if type_ == "terraform_remote_state":
        return unquoted(str(body.get("backend"))) not in ("local", "s3")
    if type_ in _FILES and (block.kind == "resource" or type_ == "archive_file"):
        return any(re.match(r'"?/|.*pathexpand\(', text) for text in _texts(module, body.get(_FILES[type_]), values))
    return type_ == "aws_lambda_invocation" or (type_ == "tls_certificate" and "url" in body)


def _texts(module: Module, value: Any, values: Mapping[str, Any]) -> list[str]:
    """List the texts that a value can have; one that is computed, as it is written."""
    texts: list[Any] = []
    for origin in origins(module, value):
        texts += parts(values.get(origin.variable), origin.path) if origin.variable else [origin.literal or value]
    if start := re.match(r'"\$\{((?:var|local)\.[\w-]+)\}.', str(value)):  # such as "${var.folder}/key.pem"
        texts += _texts(module, f"${{{start[1]}}}", values)
    return [str(text) for text in texts if text]


def _in_texts(module: Module) -> Iterator[tuple[str, str]]:
    """Search the files that cannot be parsed; rather a comment too many than a provider too few."""
    for file, text in module.unread.items():
        names, provisioners, required = (re.findall(pattern, text, re.DOTALL) for pattern in _IN_TEXT.values())
        sources = [*map(module.provider_source, names), *(source.lower() for _, source in required)]
        providers = [source.rpartition("/")[2] for source in sources if source not in _CONTAINED]
        blocks = re.findall(r"^\s*(import|endpoints)\s*\{", text, re.MULTILINE)
        yield from ((name, f"{file}, which cannot be parsed") for name in (*providers, *provisioners, *blocks))
