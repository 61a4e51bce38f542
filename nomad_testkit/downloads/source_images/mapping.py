"""Find the line of nomad_sources for a lookup."""

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase

from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.errors import SettingsError, near_miss
from nomad_testkit.settings import Settings
from nomad_testkit.settings.source_lines import KEY, SourceLine
from nomad_testkit.settings.values import Wrong, shown


def source_lines(settings: Settings) -> list[SourceLine]:
    """Return the lines that apply, which is none on AWS. Raise SettingsError, as for an unknown system."""
    lines = []
    for text in settings.source_images if settings.target == "embedded" else ():
        try:
            line = SourceLine.parse(text)
        except Wrong as expected:  # of settings that a program has created
            raise SettingsError(f"{KEY}: found {shown(text)}, expected {expected}") from None
        if line.system and line.system not in (known := catalogue.systems()):
            usual = [name for name in known if "minimal" not in name or "minimal" in line.system]
            raise SettingsError(
                f"{KEY}: found the unknown system {line.system!r} for {line.ami} (any other than {catalogue.SUMMARY} "
                f"needs the URL and checksum of its disk); {near_miss(line.system, usual)}"
            )
        lines.append(line)
    return lines


def line_for(lookup: Lookup, lines: Sequence[SourceLine]) -> SourceLine | None:
    """Return the last line that has the lookup's own key, or else the last one that matches it."""
    matching = [line for line in reversed(lines) if matches(line, lookup)]
    return min(matching, key=lambda line: line.ami != key_of(lookup), default=None)


def is_mapped(ami: str, settings: Settings) -> bool:
    """Return whether a line applies to the value of an argument that takes an AMI. Raise SettingsError."""
    lookup = Lookup.of_argument(ami)
    return lookup != Lookup() and line_for(lookup, source_lines(settings)) is not None


def matches(line: SourceLine, lookup: Lookup) -> bool:
    """Return whether a line's pattern matches a part of a lookup, as that is written."""
    if lookup.is_own_parameter and line.ami.startswith("*"):  # most parameters hold something else than an AMI
        return False
    return any(fnmatchcase(key, line.ami.replace("[", "[[]")) for key in _parts(lookup, line.ami.partition(":")[0]))


def key_of(lookup: Lookup) -> str:
    """Return the most specific way in which a line can name a lookup.

    >>> key_of(Lookup(owners=("self",), others=("state available", "tag:Role base")))
    'tag:Role=base'
    """
    names = [re.sub("[:=#;]", "?", name) for name in lookup.names if name.strip("*?")]
    filters = _parts(lookup, "filter")
    telling = [one for one in filters if one.startswith(("filter:product-code=", "filter:description="))]
    others = (*_parts(lookup, "regex"), *_parts(lookup, "tag"), *telling, *_parts(lookup, "owner"), *filters)
    return next(filter(None, (lookup.image_id, lookup.parameter, *names, *others)), "*")


def _parts(lookup: Lookup, kind: str) -> list[str]:
    """List the parts of a lookup that a line with this prefix is compared with."""
    if kind == "owner":
        return [f"owner:{owner}" for owner in lookup.owners]
    if kind == "regex":
        return [f"regex:{regex}" for regex in lookup.regexes]
    pairs = (other.partition(" ") for other in lookup.others)
    filters = [f"{name}={value}" for name, _, values in pairs for value in values.split(", ")]
    if kind == "tag":
        return [one for one in filters if one.startswith("tag:")]
    if kind == "filter":
        return [f"filter:{one}" for one in filters]
    return [lookup.image_id, lookup.parameter, *lookup.names, *lookup.regexes, lookup.example_name()]
