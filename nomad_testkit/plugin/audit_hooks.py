"""The audit in pytest: its waivers, and its findings in every report."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import pytest

from nomad_testkit.errors import SettingsError
from nomad_testkit.plugin import overrides, topologies
from nomad_testkit.plugin.failures import Explained
from nomad_testkit.plugin.session import FINDINGS, ini_files_of
from nomad_testkit.settings.ini_files import IniFiles

if TYPE_CHECKING:
    from nomad_testkit.audit.result import Entry
    from nomad_testkit.audit.waivers import Waiver

WAIVERS = "nomad_audit_waivers"


class AuditWarning(UserWarning):
    """A finding that does not fail its test, or a waiver that needs attention."""


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session: pytest.Session) -> None:
    """Refuse invalid waivers before anything is deployed, if a test uses them."""
    if any(topologies.uses(item, "_nomad_waivers") for item in session.items):
        try:
            waivers_of(session.config)
        except SettingsError as error:
            raise pytest.UsageError(str(error)) from error


@pytest.fixture(scope="session")
def _nomad_waivers(pytestconfig: pytest.Config) -> tuple[Waiver, ...]:
    return waivers_of(pytestconfig)


def waivers_of(config: pytest.Config | IniFiles) -> tuple[Waiver, ...]:
    """Return the waivers of a session or of ini files, once their rules are registered. Raise SettingsError."""
    from nomad_testkit.audit import rules
    from nomad_testkit.audit.waivers import SYNTAX, parse_waivers

    try:
        lines, file = (config if isinstance(config, IniFiles) else ini_files_of(config)).get(WAIVERS)
    except (TypeError, pytest.UsageError) as error:  # pytest refuses the type of a TOML value
        raise SettingsError(f"{error}; expected lines of the form {SYNTAX}") from error
    return parse_waivers(lines, [one.id for one in rules()], f"{WAIVERS} in {file}")


def record(item: pytest.Item, entries: Sequence[Entry], *, failing: Sequence[Entry] = (), why: str = "") -> None:
    """Add entries to a test's reports. Those in `failing` fail it, with the rule's reason; other findings warn."""
    item.stash[FINDINGS] = [entry.describe() for entry in entries]
    for entry in entries:
        item.user_properties.append((entry.status, str(entry)))
        if entry not in failing and entry.status not in ("waived", "not checked"):
            place = (str(item.path), (item.location[1] or 0) + 1)
            overrides.warn(item.config, item.nodeid, place, f"{entry}\nremedy: {entry.remedy}", AuditWarning)
    if failing:
        remedies = dict.fromkeys(f"remedy: {entry.remedy}" for entry in failing)
        raise Explained("\n".join([*map(str, failing), f"why: {why}", *remedies]), pytrace=False)
