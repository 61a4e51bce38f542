"""The session's baseline: its file, the warnings that it has already, and what differs from it."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.night_request import request_of, trial_of
from nomad_testkit.plugin.session import SETTINGS, is_night, row_of
from nomad_testkit.settings import Settings
from nomad_testkit.settings import values as read

if TYPE_CHECKING:
    from nomad_testkit.audit.result import Entry
    from nomad_testkit.baseline.difference import Difference
    from nomad_testkit.baseline.record import Facts, Record
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.results.acceptances import Accepted

KNOWN = "known warning"
"""The name of a test's property with the rule of a warning that the baseline has too."""
_LOSS_SECONDS_IN_A_TRIAL = 15.0
"""The night has already shown that the loss lasts."""
NOT_COMPARED = "not compared"
REPLACED = "replaced"
"""The name of a test's property with the address of a resource that the upgrade replaces."""
STOPPED_WATCHING = "stopped watching"
"""The name of a test's property, if a loss has ended the comparison before a new error could recur."""
_TOLD = ("accepted loss", "changed", NOT_COMPARED)
_ACCEPTANCES: pytest.StashKey[list[Accepted]] = pytest.StashKey()
_baseline: pytest.StashKey[Record | None] = pytest.StashKey()
_earlier_names: pytest.StashKey[dict[str, Mapping[str, Sequence[str]]]] = pytest.StashKey()


def pytest_collection_finish(session: pytest.Session) -> None:
    """Refuse unreadable acceptances or baselines, and an unwritable new one, before anything is deployed."""
    if not any(topologies.bundled_module(item.path) for item in session.items):
        return
    try:
        acceptances_of(session.config)
        baseline_of(session.config)
        new_baseline_of(session.config)
    except UsageError as error:
        raise pytest.UsageError(str(error)) from error


def acceptances_of(config: pytest.Config) -> list[Accepted]:
    """Return what the project accepts. Raise UsageError."""
    from nomad_testkit.results.acceptances import inherited
    from nomad_testkit.results.accepted_file import acceptances_in

    if _ACCEPTANCES not in config.stash:
        settings = config.stash[SETTINGS]
        folder = config.invocation_params.dir
        found = acceptances_in(folder, settings, row_of(config)) if isinstance(settings, Settings) else []
        config.stash[_ACCEPTANCES] = [*found, *inherited(request_of(config).inherited)]
    return config.stash[_ACCEPTANCES]


def baseline_of(config: pytest.Config) -> Record | None:
    """Return the record of the setting `baseline`; None if there is no such file yet. Raise UsageError."""
    if _baseline not in config.stash:
        settings, record = config.stash[SETTINGS], None
        if isinstance(settings, Settings) and settings.baseline and settings.baseline.exists():
            from nomad_testkit.baseline.record_files import read_record

            record = read_record(settings.baseline)
        config.stash[_baseline] = record
    return config.stash[_baseline]


def earlier_names(config: pytest.Config, cluster: Cluster) -> Mapping[str, Sequence[str]]:
    """Return the names that each group of a cluster has had, as far as the baseline knows."""
    from nomad_testkit.provision.terraform.hosts.identities import identities_of

    known = config.stash.setdefault(_earlier_names, {})
    if cluster.run_id not in known and (earlier := baseline_of(config)):
        with suppress(TestkitError):  # acceptances then match only today's names
            identities = identities_of(cluster, earlier)
            known[cluster.run_id] = {name: one.earlier_names for name, one in identities.items()}
    return known.get(cluster.run_id, {})


def peers_of_new_groups(config: pytest.Config, cluster: Cluster) -> dict[str, list[str]]:
    """Return, for each group of a cluster that the baseline lacks, the baseline's groups with the same roles."""
    earlier = baseline_of(config)
    if earlier is None:
        return {}
    names, roles = earlier_names(config, cluster), asdict(cluster.roles)
    peers = {}
    for group in {group for groups in roles.values() for group in groups}:
        if earlier.groups.keys().isdisjoint([group, *names.get(group, ())]):
            own = {role for role in roles if group in roles[role]}
            peers[group] = [name for name, one in earlier.groups.items() if set(one.roles) == own]
    return peers


def new_baseline_of(config: pytest.Config) -> Path | None:
    """Return the file of --nomad-new-baseline. Raise UsageError."""
    text = config.option.nomad_new_baseline
    try:
        return None if text is None else read.new_file(text)
    except read.Wrong as expected:
        raise UsageError(f"--nomad-new-baseline: found {text!r}, expected {expected}") from None


def loss_seconds(config: pytest.Config) -> float:
    """Return how long a fact that may only be late has to be missing."""
    from nomad_testkit.baseline.observer import LOSS_SECONDS

    return LOSS_SECONDS if trial_of(config).longest_wait is None else _LOSS_SECONDS_IN_A_TRIAL


def suite_losses(config: pytest.Config, section: str, facts: Facts) -> list[Difference]:
    """Compare facts of the suites with the baseline, so that a loss has a test that a search can repeat."""
    from nomad_testkit.baseline.comparison import compare
    from nomad_testkit.baseline.record import SUITES, Group, Record

    earlier = baseline_of(config)
    if earlier is None or SUITES not in earlier.groups:
        return []
    found = compare(Record({SUITES: earlier.groups[SUITES]}), Record({SUITES: Group({section: facts})}))
    return [loss for loss in found.losses if loss.section == section]


def is_known(config: pytest.Config, entry: Entry) -> bool:
    """Return whether an entry is a warning that the baseline has too."""
    if entry.status != "warning" or (record := baseline_of(config)) is None:
        return False
    from nomad_testkit.baseline.comparison import has_finding

    return has_finding(record, entry)


def tell(item: pytest.Item, heading: str, lines: Iterable[str]) -> None:
    """Add lines of a comparison to a test's reports."""
    item.user_properties += [(heading, line) for line in lines]


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """List what differs from the baseline, and the known warnings in one line. A night does that itself."""
    if is_night(terminalreporter.config):
        return
    reports = [one for kind in terminalreporter.stats.values() for one in kind if getattr(one, "when", "") == "call"]
    properties = [pair for report in reports for pair in getattr(report, "user_properties", ())]
    lines = [f"{name}: {text}" for name, text in properties if name in _TOLD]
    if known := [str(rule) for name, rule in properties if name == KNOWN]:
        lines.append(known_line(known))
    if getattr(terminalreporter.config.stash[SETTINGS], "accept_losses", False):
        from nomad_testkit.results.acceptances import EVERY_LOSS_WARNING

        lines.append(f"warning: {EVERY_LOSS_WARNING}")
    if lines:
        terminalreporter.section("compared with the baseline")
        for line in lines:
            terminalreporter.write_line(line)


def known_line(rules: list[str]) -> str:
    """Return the one line for the known warnings of these rules.

    >>> known_line(["no-acls", "no-tls", "no-acls"])
    '3 known warnings: no-acls, no-tls'
    """
    return f"{len(rules)} known {'warning' if len(rules) == 1 else 'warnings'}: {', '.join(dict.fromkeys(rules))}"
