"""Render the report's page: one HTML file that includes its styles and drawings and loads nothing."""

import base64
import hashlib
import os
import re
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import quote

import jinja2
from markupsafe import Markup, escape

from nomad_testkit.bundled_suites import AMI, BOOT
from nomad_testkit.cluster.timeline import PHASES
from nomad_testkit.errors import SettingsError, TestkitError, os_errors_as
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.report import causes
from nomad_testkit.report.changes import brief, changes
from nomad_testkit.report.closing import Closing
from nomad_testkit.report.jobs import job_matrix
from nomad_testkit.report.model import ClusterRecord, RunReport, TestRecord
from nomad_testkit.report.timelines import deployment_timeline, run_timeline
from nomad_testkit.report.topology import by_group, host_names, titles, topology
from nomad_testkit.report.words import format_duration, format_time, short
from nomad_testkit.words import counted
lazy from nomad_testkit.audit.result import urgency

_INSTANCE = re.compile(r"\bi-[0-9a-f]{8,17}\b")
_MOST_FILES = 120
"""Files of one failure's evidence that are listed."""


def write(report: RunReport, path: Path, closing: Closing | None = None) -> Path:
    """Write a report's page, whole or not at all, for its owner alone. Raise TestkitError if that fails.

    >>> write(report, Path("report.html"))  # doctest: +SKIP
    """
    text = render(report, path.absolute().parent, closing)
    with os_errors_as(TestkitError, f"the report cannot be written to {path}"):
        replace_private(path, text, errors="replace")
    return path


def prepare(path: Path) -> Path:
    """Create the folder of a page, and return the page's absolute path. Raise SettingsError if it is not writable."""
    path = path.absolute()
    try:
        private_folder(path.parent)
        with tempfile.TemporaryFile(dir=path.parent):
            pass
    except OSError as error:
        raise SettingsError(
            f"cannot write the report {path} into {path.parent}: {error.strerror or error}; expected a file in a "
            "writable folder, such as --nomad-report report.html"
        ) from error
    return path


def render(report: RunReport, folder: Path, closing: Closing | None = None) -> str:
    """Return a report's page, with links to evidence relative to `folder`. A night's begins with its closing."""
    report = replace(report, clusters=tuple(one for one in report.clusters if _is_cluster(one, report)))
    names = {instance_id: name for cluster in report.clusters for instance_id, name in host_names(cluster).items()}

    def linked(text: str) -> Markup:
        """Show the page's hosts by name, with links; an id that follows its host's name stays."""
        parts, last = [Markup()], 0
        for match in _INSTANCE.finditer(text):
            name = names.get(match[0])
            before = text[last : match.start()]
            link = escape(match[0])
            if name:
                shown = match[0] if before.endswith(f"{name} (") else name
                link = Markup('<a href="#host-{}" title="{}">{}</a>').format(match[0], match[0], shown)
            parts += [escape(before), link]
            last = match.end()
        return Markup().join([*parts, escape(text[last:])])

    def places(text: str) -> list[str]:
        """Return the names of the hosts whose ids are in a text, each once."""
        return [names[instance_id] for instance_id in dict.fromkeys(_INSTANCE.findall(text)) if instance_id in names]

    return _template().render(
        report=report,
        run_timeline=run_timeline,
        changes=changes,
        brief=lambda text: brief(text, names),
        traffic=[traffic for cluster in report.clusters for traffic in cluster.traffic],
        links={test.nodeid: f"test-{number}" for number, test in enumerate(report.tests, 1)},
        failures={
            test.nodeid: f"failed-{number}"
            for number, test in enumerate((test for test in report.tests if test.bad), 1)
        },
        deployment_timeline=deployment_timeline,
        topology=topology,
        by_group=by_group,
        host_names=host_names,
        verdict=_of_night(report, closing) if closing else verdict(report),
        closing=closing,
        files=lambda place: evidence_files(Path(place), folder) if place else None,
        href=lambda path: _link(Path(path), folder),
        linked=linked,
        places=places,
        hosts=names,
        titles=titles(report),
        versions={agent: _versions(report, agent) for agent in ("consul", "nomad")},
        phases=PHASES,
        took=took,
        leader_words=leader_words,
        host_rows=host_rows,
        by_file=by_file(report.tests),
        causes=causes.causes(report),
        command=lambda test: causes.command(report, test),
        excerpt=causes.excerpt,
        deployments_first=lambda tests: _deployments_first(tests, report),
        traceback=causes.traceback,
        faults=[(test, fault) for test in report.tests for fault in test.faults],
        findings=findings(report),
        jobs=job_matrix(report.jobs, titles(report)),
    )


def _deployments_first(tests: Iterable[TestRecord], report: RunReport) -> list[TestRecord]:
    """A failed deployment keeps the logs of its broken hosts, whereas a rollout terminates such a host."""
    deploying = {cluster.failed_in for cluster in report.clusters if cluster.outcome == "failed"}
    return sorted(tests, key=lambda test: test.nodeid not in deploying)


def _is_cluster(run: ClusterRecord, report: RunReport) -> bool:
    """The single instance that tests an AMI reports only that it was destroyed."""
    if not any(test.bundled_module in (AMI.name, BOOT.name) for test in report.tests):
        return True
    return run.outcome != "destroyed" or bool(run.example or run.target or run.states or report.tests_of(run.run_id))


@dataclass(frozen=True)
class Verdict:
    """The result of a run in one sentence, with its colour and icon."""

    style: str
    icon: str
    word: str
    sentence: str


def verdict(report: RunReport) -> Verdict:
    """Return the result of a run.

    >>> verdict(RunReport("nothing", 0.0, 1.0)).sentence
    'No test ran'
    """
    bad, total = report.count("failed", "error"), len(report.tests) - report.count("unfinished")
    tests = counted(total, "test")
    if report.outcome == "interrupted":
        after = f"Interrupted after {tests}" if total else "Interrupted before the first test ended"
        return Verdict("amber", "warn", "Interrupted", after + (f", {bad} of them failed" if bad else ""))
    if report.outcome == "failed":
        failed = "The test failed" if total == 1 else f"{bad} of {tests} failed"
        what = failed if bad else counted(len(report.problems), "problem")
        return Verdict("red", "fail", "Red", what)
    if report.outcome == "nothing" or not total:
        return Verdict("amber", "skip", "Empty", "No test ran")
    passed = report.count("passed", "xfailed", "xpassed")
    if passed == total:
        return Verdict("green", "pass", "Green", "The test passed" if total == 1 else f"All {tests} passed")
    return Verdict("green", "pass", "Green", f"{passed} of {tests} passed, {total - passed} skipped")


def _of_night(report: RunReport, closing: Closing) -> Verdict:
    sentence = ": ".join(filter(None, [closing.outcome.capitalize(), closing.shipping]))
    if report.outcome == "passed":
        return Verdict("green", "pass", "Green", sentence)
    return replace(verdict(report), sentence=sentence)


def findings(report: RunReport) -> list[Mapping[str, Any]]:
    """List the entries of the run's audits, the most urgent first."""
    entries = [entry for test in report.tests for entry in test.findings]
    if entries:
        entries.sort(key=lambda entry: (urgency(entry), bool(entry.get("known"))))
    return entries


def by_file(tests: tuple[TestRecord, ...]) -> dict[str, list[TestRecord]]:
    """Group tests by file, in the order in which they ran."""
    files: dict[str, list[TestRecord]] = {}
    for test in tests:
        files.setdefault(test.nodeid.partition("::")[0], []).append(test)
    return files


def took(test: TestRecord) -> str:
    """Describe how long each phase of a test took, without the shortest.

    >>> took(TestRecord("a", "passed", setup_seconds=2, call_seconds=0.5))
    '2.0 s set-up, 0.5 s test'
    """
    parts = ((test.setup_seconds, "set-up"), (test.call_seconds, "test"), (test.teardown_seconds, "teardown"))
    return ", ".join(f"{format_duration(seconds)} {name}" for seconds, name in parts if seconds >= 0.01) or "no time"


def leader_words(cluster: ClusterRecord) -> str:
    """Describe the leaders at the end, and the first ones if they changed."""
    names = host_names(cluster)
    ends = (cluster.states[0], cluster.states[-1])
    servers = {role for host in ends[-1]["hosts"] for role in host["roles"]}
    agents = [agent for agent in ("Consul", "Nomad") if f"{agent} server" in servers]
    first, last = ({agent: _leader(state, agent) for agent in agents} for state in ends)
    if first == last and len(agents) == 2 and len(set(last.values())) == 1 and last["Nomad"]:
        return f"{names[last['Nomad']]} leads Consul and Nomad."
    words = []
    for agent, now in last.items():
        leader = f"{names[now]} leads {agent}" if now else f"{agent} has no leader"
        if first[agent] and first[agent] != now:
            leader += f" (at first {names[first[agent]]})"
        words.append(leader)
    return "; ".join(words) + "."


def _leader(state: Mapping[str, Any], agent: str) -> str:
    return next((str(host["instance_id"]) for host in state["hosts"] if agent in host["leads"]), "")


def _versions(report: RunReport, agent: str) -> list[str]:
    return sorted({version for cluster in report.clusters for version in cluster.versions.get(agent, ())})


def host_rows(cluster: ClusterRecord) -> Iterator[tuple[str, str, str, str, str, str]]:
    """Yield the id, name, zone, address, state and boot of every host that a cluster has ever had."""
    seen = {host["instance_id"]: host for state in cluster.states for host in state["hosts"]}
    last = {host["instance_id"] for host in (cluster.states[-1]["hosts"] if cluster.states else ())}
    deployed = {host["instance_id"]: host for host in cluster.timeline}
    sighted = {
        host["instance_id"]: {**host, "zone": host["availability_zone"]}
        for sighting in cluster.sightings
        for host in sighting["hosts"]
    }
    for instance_id, name in host_names(cluster).items():
        facts = seen.get(instance_id) or deployed.get(instance_id) or sighted[instance_id]
        words = [", ".join(facts.get("roles", ()))]
        words += [f"{agent} leader" for agent in facts.get("leads", ()) if instance_id in last]
        words += [f"{agent} {facts[agent.lower()]}" for agent in ("Consul", "Nomad") if facts.get(agent.lower())]
        words += ["gone in the end"] if cluster.states and instance_id not in last else []
        entered = deployed.get(instance_id, {}).get("entered", {})
        came = ", ".join(
            f"{phase} {format_duration(at)}" for phase, at in sorted(entered.items(), key=lambda item: item[1])
        )
        state = "; ".join(filter(None, words)) or "not known"
        yield instance_id, name, facts["zone"], facts["private_ip"], state, came or "unknown"


@dataclass(frozen=True)
class Evidence:
    """Links to a folder of evidence and its files."""

    name: str
    href: str
    files: tuple[tuple[str, str], ...]
    """Names in the folder with their links."""
    more: int


def evidence_files(place: Path, folder: Path) -> Evidence:
    """List a folder of evidence, with links relative to the page's folder."""
    paths = sorted(path for path in place.rglob("*") if path.is_file()) if place.is_dir() else []
    files = tuple((str(path.relative_to(place)), _link(path, folder)) for path in paths[:_MOST_FILES])
    return Evidence(_relative(place, folder), _link(place, folder) + "/", files, max(0, len(paths) - _MOST_FILES))


def _relative(path: Path, folder: Path) -> str:
    return os.path.relpath(path, folder)


def _link(path: Path, folder: Path) -> str:
    # The dots keep a name from looking like the scheme of a URL.
    relative = _relative(path, folder)
    return quote(relative if relative.startswith("..") else f"./{relative}")


@cache
def _template() -> jinja2.Template:
    folder = Path(__file__).parent
    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader(folder),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    filters: Mapping[str, Any] = {"format_duration": format_duration, "format_time": format_time, "short": short}
    environment.filters.update(filters)
    # The styles and the script contain no text of a run.
    for name, file in (("style", "page.css"), ("script", "page.js")):
        environment.globals[name] = Markup((folder / file).read_text())  # noqa: S704
    digest = hashlib.sha256((folder / "page.js").read_bytes()).digest()
    environment.globals["script_hash"] = f"sha256-{base64.b64encode(digest).decode()}"
    return environment.get_template("page.html.j2")
