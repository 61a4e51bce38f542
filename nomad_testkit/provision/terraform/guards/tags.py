"""Give the run's tags to what a configuration creates, and keep them out of its plans.

The run tags hosts and auto scaling groups after the apply. A provider that saw these tags would plan to remove them.
"""

import json
import re
from collections.abc import Mapping
from pathlib import Path

from nomad_testkit.files.private import write_private
from nomad_testkit.hcl.syntax import expression
from nomad_testkit.provision.terraform.config.module_tree import GENERATED
from nomad_testkit.provision.terraform.config.providers import Provider, configured_providers, installed_versions
from nomad_testkit.runs.tags import EXPIRES_TAG, GROUP_TAG, RUN_TAG

OVERRIDE = f"{GENERATED}tags_override.tf"
_IGNORED = json.dumps([RUN_TAG, GROUP_TAG, EXPIRES_TAG])
_WITH_DEFAULT_TAGS, _READS_ENVIRONMENT = (3, 38), (5, 62)
"""The first versions of the AWS provider that have `default_tags`, and that take them from the environment."""


def ignore_run_tags(directory: Path, default_tags: Mapping[str, str] | None = None) -> None:
    """Add their keys to `ignore_tags` by override files, in a configuration whose modules are installed.

    The provider still gives the run's default tags to what it creates. One that does not read them from the
    environment gets `default_tags` here.
    """
    versions = [tuple(map(int, re.findall(r"\d+", path.name))) for path in installed_versions(directory)]
    tags = default_tags if any(_WITH_DEFAULT_TAGS <= version < _READS_ENVIRONMENT for version in versions) else None
    for folder, providers in configured_providers(directory):
        write_private(folder / OVERRIDE, "".join(_override(provider, tags) for provider in providers))


def _override(provider: Provider, tags: Mapping[str, str] | None) -> str:
    """Return a block that keeps the configuration's own values: an override replaces a whole nested block."""
    ignored, own = provider.nested("ignore_tags"), expression(provider.nested("default_tags").get("tags", {}))
    return (
        f"{provider.header()}  ignore_tags {{\n"
        f"    keys         = flatten([{_IGNORED}, coalesce(({expression(ignored.get('keys', []))}), [])])\n"
        f"    key_prefixes = ({expression(ignored.get('key_prefixes'))})\n"
        "  }\n" + (f"  default_tags {{\n    tags = merge({own}, {json.dumps(tags)})\n  }}\n" if tags else "") + "}\n"
    )
