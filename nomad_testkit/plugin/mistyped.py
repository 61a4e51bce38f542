"""Environment variables and ini keys that look like settings, but are not."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from nomad_testkit.errors import did_you_mean
from nomad_testkit.settings import table
from nomad_testkit.settings.ini_files import KEYS

PREFIX = "NOMAD_TESTKIT_"
OTHERS = frozenset({"CACHE", "COMPLETE", "MIRROR", "RELEASES_KEY", "RELEASES_URL", "STATE"})
"""Variables that are no settings, without the prefix."""


def mistyped_variables(names: Iterable[str]) -> Iterator[str]:
    """Say which environment variables are ignored, with the settings that may be meant.

    >>> list(mistyped_variables([PREFIX + "CLIENT", PREFIX + "CLIENTS", "NOMAD_ADDR"]))
    ['found NOMAD_TESTKIT_CLIENT, which is ignored; did you mean NOMAD_TESTKIT_CLIENTS?']
    """
    known = OTHERS.union(setting.variable.removeprefix(PREFIX) for setting in table())
    for name in sorted(names):
        if name.startswith(PREFIX) and (rest := name.removeprefix(PREFIX)) not in known:
            hint = (
                did_you_mean(rest, known)
                .replace("did you mean ", f"did you mean {PREFIX}")
                .replace(" or ", f" or {PREFIX}")
            )
            yield f"found {name}, which is ignored{hint}"


def mistyped_keys(unknown: Iterable[str], file: str) -> Iterator[str]:
    """Report those of an ini file's unknown keys that look like settings.

    >>> list(mistyped_keys(["NOMAD_CLIENTS", "asyncio_mode"], "tox.ini"))
    ['found NOMAD_CLIENTS in tox.ini, which is ignored; did you mean nomad_clients?']
    """
    for key in sorted(unknown):
        plain = key.lower().lstrip("-").replace("-", "_").replace("nomad_testkit_", "nomad_")
        if plain.startswith("nomad"):
            hint = f"; did you mean {plain}?" if plain in KEYS else did_you_mean(plain, KEYS)
            yield f"found {key} in {file}, which is ignored{hint}"
