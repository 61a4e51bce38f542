"""Keep a configuration's AWS providers in the account that was checked.

A ``provider`` block can name a profile or a role, and so lead to another account. There a run would create, tag and
destroy resources that nobody confirmed. The AWS provider itself refuses every account that `allowed_account_ids` lacks.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

from nomad_testkit.deployment.terraform.providers import PREFIX, aws_providers
from nomad_testkit.errors import ExampleError
from nomad_testkit.files.private import write_private

OVERRIDE = f"{PREFIX}account_override.tf.json"
_ALLOWED = re.compile(r"\ballowed_account_ids\s*=\s*(\[[^\]]*\]|.*)")


def guard_account(directory: Path, account: str) -> None:
    """Limit the AWS providers of a configuration, whose modules are installed, to one account.

    Override files say so, in the root and in each module that configures a provider. Raise ExampleError if a provider
    already excludes this account.
    """
    for folder, names, providers in aws_providers(directory):
        for provider in providers:
            if (allowed := _ALLOWED.search(provider.body)) and f'"{account}"' not in allowed[1]:
                raise ExampleError(
                    f"{folder.name}: the provider {provider.name!r} has allowed_account_ids = {allowed[1]}; "
                    f"expected a list with {account!r}, the account of the target"
                )
        # An absent block is an empty one, but only the root may configure what it passes on to its modules.
        blocks = {(provider.name, provider.alias) for provider in providers}
        blocks |= {(name, "") for name in names if folder == directory}
        if blocks:
            limits: dict[str, list[dict[str, Any]]] = {}
            for name, alias in sorted(blocks):
                limit: dict[str, Any] = {"allowed_account_ids": [account]}
                limits.setdefault(name, []).append({**limit, "alias": alias} if alias else limit)
            write_private(folder / OVERRIDE, json.dumps({"provider": limits}, indent=1))
