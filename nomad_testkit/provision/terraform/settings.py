"""What a folder of ``*.tf`` adds to the settings: its region, and which variables are sensitive."""

from dataclasses import replace
from pathlib import Path

from nomad_testkit.errors import ExampleError, SettingsError
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.settings import Settings
from nomad_testkit.settings.root_lines import RootLine
lazy from nomad_testkit.provision.terraform.config.configuration import Configuration
lazy from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
lazy from nomad_testkit.provision.terraform.config.regions import preferred
lazy from nomad_testkit.provision.terraform.example import TerraformExample


def with_region(settings: Settings) -> Settings:
    """Put an embedded EC2 into the region that a folder of ``*.tf`` asks for, unless one is set. Never raise."""
    if settings.target != "embedded" or settings.source("region") != "default" or not settings.example:
        return settings

    try:
        if not (Path(settings.example).is_dir() and source_files(Path(settings.example))):
            return settings

        example = chosen_example(settings, "")
        wish = preferred(example, settings.workspace) if isinstance(example, TerraformExample) else None
    except ExampleError, SettingsError, OSError:  # loading the example reports it
        return settings
    if wish is None or settings.region in wish.regions:
        return settings
    return replace(settings, region=wish.regions[0], sources={**settings.sources, "region": wish.found})


def with_sensitive(settings: Settings) -> Settings:
    """Mark the settings' variables that a folder of ``*.tf`` declares as sensitive, or may declare so. Never raise."""
    try:
        folder = Path(settings.example or "")
        if not (settings.var and settings.example and folder.is_dir() and source_files(folder)):
            return settings
        configuration = Configuration.read(folder)
    except ExampleError, OSError:  # loading the example reports it
        return replace(settings, sensitive=frozenset(settings.var))
    declared = configuration.variables
    sensitive = {name for name, variable in declared.items() if variable.sensitive}
    if configuration.unread:
        sensitive |= settings.var.keys() - declared.keys()
    return replace(settings, sensitive=frozenset(sensitive))


def settings_of_line(settings: Settings, line: RootLine) -> Settings:
    """Return the settings for the directory of a line. Raise SettingsError and ExampleError."""
    root = Module.read(line.directory)
    providers = {name for module in root.walk() for name in module.provider_names()}
    if not root.is_complete:
        providers.add("aws")
    own = settings.with_line(line, Example.load(line.directory).declarations, providers)
    return with_sensitive(replace(own, example=str(line.directory)))
