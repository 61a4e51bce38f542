"""Keep a configuration's AWS providers on the proxy that leads to the embedded EC2.

A ``provider`` block can name its own proxy, exceptions and certificates, which beat those of the environment. Its
profile, keys and accounts are those of AWS, with which it would fail.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

from nomad_testkit.files.private import write_private
from nomad_testkit.provision.terraform.config.providers import PREFIX, aws_providers

OVERRIDE = f"{PREFIX}proxy_override.tf.json"
_ARGUMENT = re.compile(
    r"https?_proxy|no_proxy|custom_ca_bundle|profile|shared_(config|credentials)_files?|allowed_account_ids"
)
_OWN_KEY = re.compile(r'"?\$\{var\.|"[^$]')
"""An access key from outside; one that the configuration creates is the embedded EC2's."""
_KEY = ("access_key", "secret_key", "token")


def guard_proxy(directory: Path) -> None:
    """Unset these arguments by override files, in a configuration whose modules are installed.

    Only those that a block has are overridden: older providers do not know all of them.
    """
    for folder, _, providers in aws_providers(directory):
        blocks: dict[str, list[dict[str, Any]]] = {}
        for provider in providers:
            keys = _KEY if _OWN_KEY.match(str(provider.arguments.get("access_key"))) else ()
            if unset := dict.fromkeys([*filter(_ARGUMENT.fullmatch, provider.arguments), *keys]):
                blocks.setdefault(provider.name, []).append(
                    unset | ({"alias": provider.alias} if provider.alias else {})
                )
        if blocks:
            write_private(folder / OVERRIDE, json.dumps({"provider": blocks}, indent=1))
