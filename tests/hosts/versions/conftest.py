"""Prints the table that docs/support.md shows."""

import pytest

from nomad_testkit.downloads.agents.versions import KNOWN


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    results = {
        tuple(value): "green" if outcome == "passed" else "red"
        for outcome in ("passed", "failed")
        for report in terminalreporter.stats.get(outcome, [])
        for name, value in report.user_properties
        if name == "versions"
    }
    if not results:
        return
    columns = [version for version in KNOWN["consul"] if any(version == consul for _, consul in results)]
    lines = [["", *(f"Consul {version}" for version in columns)], ["---"] * (len(columns) + 1)]
    for nomad in KNOWN["nomad"]:
        cells = [results.get((nomad, consul), "") for consul in columns]
        if any(cells):
            lines.append([f"Nomad {nomad}", *cells])
    terminalreporter.section("the suites colocated and encrypted")
    for line in lines:
        terminalreporter.write_line(f"| {' | '.join(line)} |")
