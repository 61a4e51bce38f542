"""Time whole deployments on the embedded EC2, and the floor beside them."""

import json
import statistics
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path

from rich import box
from rich.console import Console
from rich.table import Table

from nomad_testkit.checks import AllocationsRunning
from nomad_testkit.cli.bench.floor import FloorHost, measure_floor
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.files.formats import numbered, require_format
from nomad_testkit.modules.bundle import fixtures_dir
from nomad_testkit.settings import Settings
from nomad_testkit.targets.base import as_target
from nomad_testkit.targets.embedded.target import EmbeddedTarget

FIRST_JOB = "first job running"
TEARDOWN = "teardown"
WORSE = "WORSE"
_CONSUL_CONFIG = "/opt/consul/config/default.json"
_NOMAD_CONFIG = "/opt/nomad/config/default.hcl"


@dataclass
class Measurement:
    """What deployments of one size took, with one value a run: seconds by phase, and bytes and CPU-seconds."""

    hosts: int
    phases: dict[str, list[float]] = field(default_factory=dict)
    floor: dict[str, list[float]] = field(default_factory=dict)
    """The same phases of agents without hosts; empty if they were not measured."""
    memory: list[int] = field(default_factory=list)
    cpu: list[dict[str, float]] = field(default_factory=list)

    def figures(self) -> dict[str, list[float]]:
        """Return what two measurements can be compared by."""
        return {
            **{f"{name} (s)": values for name, values in self.phases.items()},
            **({"memory (MiB)": [used / 2**20 for used in self.memory]} if self.memory else {}),
            **({"CPU-seconds": [sum(run.values()) for run in self.cpu]} if self.cpu else {}),
        }

    def cpu_by_owner(self) -> dict[str, list[float]]:
        """Return the CPU-seconds of each owner, the largest first."""
        owners = {owner: [run.get(owner, 0.0) for run in self.cpu] for run in self.cpu for owner in run}
        return {f"- {owner}": owners[owner] for owner in sorted(owners, key=lambda owner: -sum(owners[owner]))}


def load(path: Path) -> list[Measurement]:
    """Read what `dump` wrote, in any release. Raise OSError, ValueError, and TestkitError for a later format."""
    known = {one.name for one in fields(Measurement)}
    try:
        measured = [dict(facts) for facts in json.loads(path.read_text())]
        for facts in measured:
            require_format(path, facts)
        return [Measurement(**{name: value for name, value in facts.items() if name in known}) for facts in measured]
    except (TypeError, RecursionError) as error:
        raise ValueError(str(error)) from None


def dump(measured: Sequence[Measurement]) -> str:
    """Return measurements as JSON, for a later comparison."""
    return json.dumps([numbered(asdict(result)) for result in measured], indent=1) + "\n"


def _add(figures: dict[str, list[float]], phases: Mapping[str, float]) -> None:
    for name, seconds in phases.items():
        figures.setdefault(name, []).append(seconds)


def table(measured: Sequence[Measurement], before: Sequence[Measurement] = ()) -> str:
    """Draw every figure as a row; with `before`, also its change, and WORSE if its median is a tenth above all of then.

    >>> before, now = (Measurement(9, {"hosts up": [one, 2.0]}, {"hosts up": [0.5]}) for one in (1.0, 4.0))
    >>> print(table([now], [before]))
    | hosts | figure       | minimum | median | maximum | a host | floor | before |       change |
    |-------|--------------|---------|--------|---------|--------|-------|--------|--------------|
    |     9 | hosts up (s) |    2.00 |   3.00 |    4.00 |   0.33 |  0.50 |   1.50 | +100 % WORSE |
    """
    drawn = Table(box=box.MARKDOWN, show_edge=True)
    for head in ("hosts", "figure", "minimum", "median", "maximum", "a host", "floor", "before", "change"):
        drawn.add_column(head, justify="left" if head == "figure" else "right")
    earlier = {result.hosts: result.figures() for result in before}
    for result in measured:
        owners = result.cpu_by_owner() if len(measured) == 1 else {}  # several sizes are shown to compare them
        for name, values in {**result.figures(), **owners}.items():
            median, old = statistics.median(values), earlier.get(result.hosts, {}).get(name, [])
            shown = [min(values), median, max(values), median / result.hosts]
            floor = _median(result.floor.get(name.removesuffix(" (s)"), []))
            change = f"{(median / statistics.median(old) - 1) * 100:+.0f} %" if any(old) else ""
            worse = f" {WORSE}" if old and median > 1.1 * max(old) else ""
            drawn.add_row(str(result.hosts), name, *map("{:.2f}".format, shown), floor, _median(old), change + worse)
    console = Console(width=200, color_system=None)
    with console.capture() as captured:
        console.print(drawn)
    return captured.get().strip()


def _median(values: Sequence[float]) -> str:
    return f"{statistics.median(values):.2f}" if values else ""


def since(before: Mapping[str, float], after: Mapping[str, float]) -> dict[str, float]:
    """Return what each owner used between two samples; an owner whose processes ended meanwhile counts as 0."""
    return {owner: max(0.0, used - before.get(owner, 0.0)) for owner, used in after.items()}


def measure(
    runs: int, settings: Settings, example: Example, target: EmbeddedTarget, *, floor: bool, progress: Progress
) -> Measurement:
    """Deploy and destroy an example `runs` times; with `floor`, also start its agents without hosts as often."""
    measured = Measurement(0)
    hosts: list[FloorHost] = []
    for number in range(1, runs + 1):
        progress(f"deployment {number} of {runs}")
        cpu_before = target.cpu_by_owner()
        with deployed(settings, example, target=target, progress=progress) as cluster:
            # The cloud outlives its deployments, and its threads count on.
            measured.cpu.append(since(cpu_before, target.cpu_by_owner()))
            submitted = time.monotonic()
            with cluster.submitted(fixtures_dir() / "jobs/web.nomad.hcl") as job:
                cluster.require(AllocationsRunning(job), within=60)
                first_job = time.monotonic() - submitted
            measured.memory.append(target.memory_bytes())
            measured.hosts = len(cluster.hosts)
            hosts = _floor_hosts(cluster) if floor else []
            phases, used = dict(cluster.timings), time.monotonic()
        _add(measured.phases, {**phases, FIRST_JOB: first_job, TEARDOWN: time.monotonic() - used})
    if hosts:
        agents = {agent.name: agent.path for agent in get_agents(settings, progress=progress)}
        for number in range(1, runs + 1):
            progress(f"floor {number} of {runs}")
            _add(measured.floor, measure_floor(hosts, consul=agents["consul"], nomad=agents["nomad"]))
    return measured


def _floor_hosts(cluster: Cluster) -> list[FloorHost]:
    subnets = {subnet.availability_zone: subnet.cidr for subnet in as_target(cluster.target).network().subnets}
    return [
        FloorHost(
            name=f"host{number}",
            address=host.private_ip,
            subnet=subnets[host.instance.availability_zone],
            server=host in cluster.nomad_servers,
            consul=host.read(_CONSUL_CONFIG, sudo=True),
            nomad=host.read(_NOMAD_CONFIG, sudo=True),
        )
        for number, host in enumerate(cluster.hosts)
    ]
