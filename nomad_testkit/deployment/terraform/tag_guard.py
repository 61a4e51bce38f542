"""Keep the run's tags out of a configuration's plans.

The run tags hosts and auto scaling groups after the apply. A provider that saw these tags would plan to remove them.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

from nomad_testkit.deployment.terraform.providers import PREFIX, Provider, aws_providers, block_body
from nomad_testkit.files.private import write_private
from nomad_testkit.modules.steps import EXPIRES_TAG, GROUP_TAG, RUN_TAG

OVERRIDE = f"{PREFIX}tags_override.tf"
_IGNORED = json.dumps([RUN_TAG, GROUP_TAG, EXPIRES_TAG])
_BLOCK = re.compile(r"^\s*ignore_tags\s*(=\s*\[?\s*)?\{", re.MULTILINE)


def ignore_run_tags(directory: Path) -> None:
    """Add their keys to `ignore_tags` by override files, in a configuration whose modules are installed.

    The provider still gives the run's default tags to what it creates.
    """
    for folder, names, providers in aws_providers(directory):
        # An absent block is an empty one, but only the root may configure what it passes on to its modules.
        blocks = {(name, ""): Provider(name, "", "") for name in names if folder == directory}
        for provider in providers:
            if (provider.name, provider.alias) not in blocks or _BLOCK.search(provider.body):
                blocks[provider.name, provider.alias] = provider
        if blocks:
            write_private(folder / OVERRIDE, "".join(map(_override, blocks.values())))


def _override(provider: Provider) -> str:
    """Return a block that keeps what the configuration ignores itself: an override replaces the whole `ignore_tags`."""
    own = "{}"
    if block := _BLOCK.search(provider.body):
        own = f"{{{block_body(provider.body[block.end() :])}}}"  # its arguments are also those of an object
    alias = f'  alias = "{provider.alias}"\n' if provider.alias else ""
    return (
        f'provider "{provider.name}" {{\n{alias}  ignore_tags {{\n'
        f'    keys         = flatten([{_IGNORED}, coalesce(lookup({own}, "keys", []), [])])\n'
        f'    key_prefixes = lookup({own}, "key_prefixes", null)\n'
        "  }\n}\n"
    )
