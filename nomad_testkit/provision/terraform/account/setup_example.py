"""The set-up configuration as an example, which gets the same checks and guards as the cluster's."""

from dataclasses import replace

from nomad_testkit.errors import ExampleError, SettingsError, errors_as
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings


def read_setup(example: TerraformExample, settings: Settings) -> Values | None:
    """Return the set-up configuration of an example, with its own settings; None without one. Raise SettingsError."""
    if (folder := settings.setup) is None:
        return None
    source, expected = (
        settings.source("setup"),
        "a directory of *.tf with the resources that the infrastructure looks up",
    )
    with errors_as(SettingsError, source, ExampleError, OSError):
        if not folder.is_dir():
            raise SettingsError(f"{source}: found {folder}, which does not exist; expected {expected}")
        if not source_files(folder):
            raise SettingsError(f"{source}: found no *.tf in {folder}; expected {expected}")
        if folder.samefile(example.folder):
            raise SettingsError(
                f"{source}: found {folder}, the example itself; expected {expected}. To apply a part of the example "
                "first, use --nomad-apply-first ADDRESS"
            )
        setup, root = TerraformExample.of(folder.absolute()), Module.read(folder)
    used = {name for module in root.walk() for name in module.provider_names()}
    versions = {name: version for name, version in settings.provider_version.items() if name in used}
    own = replace(settings, setup=None, apply_first=(), ami=None, var={}, var_file=(), provider_version=versions)
    return Values(setup, root, replace(own, amis={}, remote_states=()), embedded=True)
