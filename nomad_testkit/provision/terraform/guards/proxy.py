"""Keep a configuration's AWS providers on the proxy that leads to the embedded EC2.

A ``provider`` block can name its own proxy, exceptions and certificates, which beat those of the environment. Its
profile, keys, roles and accounts are those of AWS, with which it would fail.
"""

import re
from pathlib import Path
from typing import Any

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.provision.terraform.config.providers import Provider, aws_providers
from nomad_testkit.provision.terraform.overrides import write_override

_ARGUMENT = re.compile(
    r"https?_proxy|no_proxy|custom_ca_bundle|profile|shared_(config|credentials)_files?|allowed_account_ids"
)
_OWN_KEY = re.compile(r'"?\$\{var\.|"[^$]')
"""An access key from outside; one that the configuration creates is the embedded EC2's."""
_KEY = ("access_key", "secret_key", "token")
_ROLES = ("assume_role", "assume_role_with_web_identity")
_OWN_ROLE = re.compile(r"(?<![\w.])(aws_iam_role|module)\.|:123456789012:")
"""In the ARN of a role that the embedded EC2 may have."""


def guard_proxy(directory: Path) -> list[str]:
    """Unset these arguments by override files, in a configuration whose modules are installed.

    Only those that a block has are overridden: older providers do not know all of them. Return the providers that no
    longer assume a role.
    """
    without_role = []
    for folder, _, providers in aws_providers(directory):
        blocks: dict[str, list[dict[str, Any]]] = {}
        for provider in providers:
            keys = _KEY if _OWN_KEY.match(str(provider.arguments.get("access_key"))) else ()
            unset: dict[str, Any] = dict.fromkeys([*filter(_ARGUMENT.fullmatch, provider.arguments), *keys])
            if roles := _foreign_roles(provider):
                # An override cannot remove a block, but it can replace it by none.
                unset["dynamic"] = {name: {"for_each": [], "content": {}} for name in roles}
                without_role.append(".".join(filter(None, (provider.name, provider.alias))))
            if unset:
                blocks.setdefault(provider.name, []).append(
                    unset | ({"alias": provider.alias} if provider.alias else {})
                )
        if blocks:
            write_override(folder, "proxy", {"provider": blocks})
    return list(dict.fromkeys(without_role))


def _foreign_roles(provider: Provider) -> list[str]:
    dynamic = Block("provider", (), provider.arguments).nested("dynamic", 1)
    bodies = {name: provider.nested(name) for name in _ROLES} | {block.labels[0]: block.body for block in dynamic}
    return [name for name in _ROLES if bodies[name] and not _OWN_ROLE.search(str(bodies[name]))]
