"""Options that say how the AMI is built, in place of the ini files' keys."""

from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any

from nomad_testkit.errors import SettingsError
from nomad_testkit.settings import empty_subject, has_empty
from nomad_testkit.settings.ini_files import INI_ONLY, REVIEW_IGNORE, WAIVERS, IniFiles

TEMPLATE_SETTINGS = tuple(setting for key, setting in INI_ONLY.items() if key not in (WAIVERS, REVIEW_IGNORE))
"""Waivers and ignored paths have no option: they are reviewed with the project's code."""
_TEMPLATE, _BUILDS = "nomad_template", "nomad_builds"


def with_template_options(ini: IniFiles, options: Mapping[str, Any], here: Path) -> IniFiles:
    """Put the options, by their ini keys, before the files; their paths are relative to `here`. Raise SettingsError."""
    given = {}
    for setting in TEMPLATE_SETTINGS:
        value = options.get(setting.key)
        if has_empty(value):
            raise SettingsError(f"option {setting.option}: {empty_subject(setting.metavar)}")
        if value:
            given[setting.key] = value
    if not given:
        return ini

    unfit = _unfit_keys(ini, given, here)
    ignored = []
    for key in unfit:
        texts, file = ini.get(key)
        if texts and key not in given:
            ignored.append(f"found {key} in {file.name}, which is ignored; the options name another template")
    files = {file: _without(value_of, unfit) for file, value_of in ini.files.items()}
    return IniFiles({here / "the options": given.get, **files}, tuple(ignored))


def _unfit_keys(ini: IniFiles, given: Mapping[str, Any], here: Path) -> list[str]:
    """List the keys of the files that describe another template than the options do."""
    if _BUILDS in given:
        return [_TEMPLATE, "nomad_template_only"]
    if _TEMPLATE not in given:
        return []
    named, file = ini.get(_TEMPLATE)
    if any((file.parent / one).resolve() == (here / given[_TEMPLATE]).resolve() for one in named):
        return []
    return [setting.key for setting in TEMPLATE_SETTINGS]


def _without(value_of: Callable[[str], object], keys: Collection[str]) -> Callable[[str], object]:
    return lambda key: None if key in keys else value_of(key)
