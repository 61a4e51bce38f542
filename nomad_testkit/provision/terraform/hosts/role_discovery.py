"""Wait for the hosts of a configuration, and find out which of its groups run which agents.

A host without an agent may be a bastion, or a client that is broken. It counts as a client unless nothing suggests
that: not its group's name, not its user data, not its units, and not the other hosts of its group.
In a cluster of Consul alone, names such as ``servers`` and ``clients`` stand for Consul's.
"""

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from functools import partial
from pathlib import Path

from nomad_testkit.agents.api_protection import configured_roles
from nomad_testkit.agents.configuration import read_files
from nomad_testkit.cluster.groups import group_in
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import USER_DATA_UNIT, explain, is_configured
from nomad_testkit.cluster.state import ask_within
from nomad_testkit.errors import BrokenError, Cause, HostError, WaitTimeout
from nomad_testkit.examples.roles import Roles
from nomad_testkit.files.scripts import script, with_variables
from nomad_testkit.hcl.syntax import read_text
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.base import Waiting
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.config.roles import CLIENT, kinds_in
from nomad_testkit.provision.terraform.hosts.adoption import adopt
from nomad_testkit.provision.terraform.hosts.groups import Group
from nomad_testkit.provision.terraform.state import Applied
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, causes_in, pending_on
from nomad_testkit.words import short_list

USER_DATA_SECONDS = 120.0
"""After that long, the agents of a host count although its user data still runs; it may never end."""
LATE_SECONDS = 90.0
"""For an agent that starts only after the user data of all hosts has ended."""
_LOOK_SECONDS = 60.0
_STARTS_NOMAD = r"run-nomad|nomad agent|(systemctl|service) [^#;|&]*((enable|start) [^#;|&]*nomad|nomad (re)?start)"
_STAGE = with_variables(script(__file__, "user_data_stage.sh"), unit=USER_DATA_UNIT, starts_nomad=_STARTS_NOMAD)
_ONLY_OF_NOMAD = re.compile(r"(nomad_?)?(servers?|nodes?|agents?)?")
"""A name without any word of another product."""
OTHER_HOSTS = "if these hosts are not part of the cluster, leave them out with --nomad-other-hosts"
AGENT_MISSING = "agent-missing"
ROLES_FOUND = "agents started"


@dataclass(frozen=True, slots=True)
class Seen:
    """What one host runs."""

    group: str
    agents: frozenset[str] = frozenset()
    """Those that run, or have tried to."""
    roles: frozenset[str] = frozenset()
    sign: str = ""
    """Why it seems to be meant for Nomad."""
    has_nomad: bool = False
    """Whether Nomad is installed."""


@dataclass(frozen=True, slots=True)
class Layout:
    """The roles of a deployment's groups."""

    roles: Roles
    others: tuple[str, ...] = ()
    """The groups that are not part of the cluster."""
    moved: Mapping[str, str] = field(default_factory=dict)
    """The new group of each instance whose group had hosts of several roles."""


class RoleDiscovery:
    """A probe that looks at hosts until the roles of all are known.

    `hints` are the roles that the outputs suggest. Only the groups in `divisible` may have hosts of several roles.
    Unless it `expects_nomad`, hosts without any trace of Nomad are a cluster of Consul alone.
    With `folds`, hosts that wait for the same reason share a clause; a rollout's acceptances hold one for each host.
    """

    def __init__(
        self,
        hosts: Sequence[Host],
        sizes: Mapping[str, int],
        hints: Roles,
        divisible: Collection[str],
        end: Deadline,
        *,
        expects_nomad: bool = True,
        folds: bool = False,
    ) -> None:
        self._hosts, self._sizes, self._hints, self._divisible = hosts, sizes, hints, divisible
        self._impatience = end.child(min(USER_DATA_SECONDS, end.remaining() / 2))
        self._end = end
        self._expects_nomad, self._folds = expects_nomad, folds
        self._late: Deadline | None = None
        self._seen: dict[str, Seen] = {}
        self._again: Sequence[Host] = hosts

    def __call__(self) -> Ok[Layout] | Pending | Broken:
        """Look at the hosts that are not settled yet."""
        answers, _ = ask_within(_LOOK_SECONDS, {host.instance_id: partial(self._look, host) for host in self._again})
        self._seen |= {name: answer for name, answer in answers.items() if isinstance(answer, Seen)}
        if broken := [answer for answer in answers.values() if isinstance(answer, Broken)]:
            return Broken("\n".join(answer.reason for answer in broken), causes_in(broken))
        self._again = [host for host in self._hosts if host.instance_id not in self._seen]
        if self._again:
            whys = {host: getattr(answers.get(host.instance_id), "seen", "it does not answer") for host in self._again}
            return Pending(_folded(whys) if self._folds else "; ".join(f"{host}: {why}" for host, why in whys.items()))
        consul_alone = not self._expects_nomad and _is_consul_alone(self._seen.values())
        lacking = lacking_agents(self._seen, self._hints, self._divisible, consul_alone=consul_alone)
        self._again = [host for host in self._hosts if host.instance_id in lacking]
        if self._again:  # a timer or a reboot may still start it
            groups = ",".join(dict.fromkeys(host.instance.group for host in self._again))
            said = "; ".join(f"{host} {lacking[host.instance_id]}" for host in self._again)
            remedy = f"{OTHER_HOSTS} {groups}"
            causes = tuple(Cause(AGENT_MISSING, host.instance.group, host.instance_id, remedy) for host in self._again)
            self._late = self._late or self._end.child(LATE_SECONDS)
            return (Broken if self._late.passed else Pending)(f"{said}; {remedy}", causes)
        return layout(self._seen, self._sizes, self._hints, self._divisible, consul_alone=consul_alone)

    @pending_on(HostError)
    def _look(self, host: Host) -> Seen | Pending | Broken:
        state, *more = host.run(_STAGE, sudo=True, check=False).stdout.split() or ["active"]
        if state == "failed":
            return explain(host)
        if state != "active" and not (self._impatience.passed and is_configured(host)):
            return Pending("its user data still runs")
        seen = _seen(host, "its user data starts it" if "starts-nomad" in more else "")
        return seen if state == "active" or _nomad_roles(seen) else Pending("its user data still runs, without Nomad")


def _folded(whys: Mapping[Host, str]) -> str:
    hosts: dict[str, list[str]] = {}
    for host, why in whys.items():
        hosts.setdefault(why, []).append(str(host))
    return "; ".join(f"{short_list(some, 1)}: {why}" for why, some in hosts.items())


def _seen(host: Host, sign: str) -> Seen:
    """Look at a host's agents. Raises HostError."""
    installed = host.survey()
    agents = [
        agent
        for agent in installed.values()
        # An image may enable Nomad for all hosts, and Consul's servers stop it.
        if agent.pid
        or (agent.enabled and agent.name == "consul")
        or (agent.unit and host.unit_state(agent.unit).active != "inactive")
    ]
    files = read_files(host.ssh, [path for agent in agents for path in agent.config_paths])
    roles = {role for agent in agents for role in configured_roles(agent, files)}
    if any(agent.name == "nomad" for agent in agents) and roles <= {"consul_servers"}:  # its files are hidden from us
        nomad = host.discover()["nomad"]
        roles |= {role for role, has in (("nomad_servers", nomad.server), ("nomad_clients", nomad.client)) if has}
    if "nomad" in installed and installed["nomad"].enabled:
        sign = "its unit is enabled"
    names = frozenset(agent.name for agent in agents)
    return Seen(host.instance.group, names, frozenset(roles), sign, has_nomad="nomad" in installed)


def _is_consul_alone(hosts: Collection[Seen]) -> bool:
    has_server = any("consul_servers" in host.roles for host in hosts)
    return has_server and not any(host.has_nomad or host.sign for host in hosts)


def mentions_nomad(folder: Path) -> bool:
    """Return whether a configuration or one of its local modules has the word anywhere."""
    files = (file for module in Module.read(folder).walk() for file in source_files(module.folder))
    return any("nomad" in read_text(file).lower() for file in files)


def lacking_agents(
    seen: Mapping[str, Seen], hints: Roles, divisible: Collection[str], *, consul_alone: bool = False
) -> dict[str, str]:
    """Say, by instance id, which hosts lack an agent that they should run."""
    with_nomad = {host.group for host in seen.values() if _nomad_roles(host)}
    with_agents = {host.group for host in seen.values() if host.agents}
    has_servers = any("nomad_servers" in host.roles for host in seen.values())
    lacking = {}
    for instance_id, host in seen.items():
        if _nomad_roles(host):
            continue
        is_consul_server = "consul_servers" in host.roles
        reasons = {
            "its agent has been started": "nomad" in host.agents,
            "an output names its group": host.group in (*hints.nomad_servers, *hints.nomad_clients)
            and not (is_consul_server and has_servers),
            "others of its group do": host.group in with_nomad and not (is_consul_server and host.group in divisible),
            host.sign: bool(host.sign) and not (is_consul_server and has_servers),
            f"its group is named {host.group}": not is_consul_server and _is_named_for_nomad(host.group),
        }
        reason = next((reason for reason, holds in reasons.items() if holds), "")
        is_member = bool(reason) or host.group in (*with_agents, *hints.consul_servers) or "consul" in host.group
        if reason and not consul_alone:
            lacking[instance_id] = f"runs no Nomad server or client, although {reason}"
        elif is_member and not host.agents:
            lacking[instance_id] = "runs no Consul agent"
    return lacking


def layout(
    seen: Mapping[str, Seen],
    sizes: Mapping[str, int],
    hints: Roles,
    divisible: Collection[str],
    *,
    consul_alone: bool = False,
) -> Ok[Layout] | Broken:
    """Give each group the roles of its hosts; Broken if there is no server."""
    kinds: dict[str, set[frozenset[str]]] = {group: set() for group in sizes}
    for host in seen.values():
        kinds[host.group].add(host.roles)
    moved = {
        instance_id: f"{host.group}_{_title(host.roles)}"
        for instance_id, host in seen.items()
        if host.group in divisible and len(kinds[host.group]) > 1
    }
    roles: dict[str, dict[str, None]] = {role.name: {} for role in fields(Roles)}
    for instance_id, host in seen.items():
        for role in host.roles:
            roles[role][moved.get(instance_id, host.group)] = None
    for group in (group for group, found in kinds.items() if not found):  # it may get hosts later
        is_for_clients = group in hints.nomad_clients or ("server" not in group and _is_named_for_nomad(group))
        if is_for_clients and not consul_alone:
            roles["nomad_clients"][group] = None
    with_agents = {host.group for host in seen.values() if host.agents}
    others = tuple(group for group, found in kinds.items() if found and group not in with_agents)
    if not roles["nomad_servers"] and (roles["nomad_clients"] or not roles["consul_servers"]):
        found = "; ".join(dict.fromkeys(f"{host.group}: {_describe(host)}" for host in seen.values())) or "no host"
        return Broken(f"expected a Nomad server among the hosts, found {found}")
    return Ok(Layout(Roles(**{role: tuple(groups) for role, groups in roles.items()}), others, moved))


def is_named_for_agents(group: str) -> bool:
    """Return whether a group's name says that its hosts are part of the cluster."""
    return "consul" in group or _is_named_for_nomad(group)


def _is_named_for_nomad(group: str) -> bool:
    return "consul" not in group and (CLIENT in kinds_in(group) or bool(_ONLY_OF_NOMAD.fullmatch(group)))


def _nomad_roles(host: Seen) -> frozenset[str]:
    return host.roles - {"consul_servers"}


def _title(roles: frozenset[str]) -> str:
    """Name a combination of roles.

    >>> _title(frozenset({"consul_servers", "nomad_servers"})), _title(frozenset({"nomad_clients"}))
    ('servers', 'clients')
    """
    short = {("consul_servers", "nomad_servers"): "servers", ("nomad_clients",): "clients", (): "consul_clients"}
    return short.get(ordered := tuple(sorted(roles))) or "_".join(ordered)


def _describe(host: Seen) -> str:
    roles = [role.replace("_", " ").capitalize() for role in sorted(host.roles)]
    return " and ".join(roles) or ("Consul clients" if host.agents else "no agent")


def _groups_to_leave_out(causes: Sequence[Cause], groups: Collection[str]) -> list[str]:
    """List the groups of the failed hosts, unless the name of one says that it is part of the cluster."""
    if any(cause.kind == AGENT_MISSING for cause in causes):  # its message has this remedy already
        return []
    of_hosts = {group_in(cause.host) for cause in causes}
    failed = [group for group in groups if group in of_hosts]
    return [] if any(map(is_named_for_agents, failed)) else failed


def await_roles(applied: Applied, readiness: Waiting, context: Context) -> tuple[Applied, list[Host]]:
    """Return the deployment with its roles, and the hosts of the cluster.

    Raise BrokenError or WaitTimeout if a host does not come up or lacks its agents, and DeployError if AWS refuses.
    """
    readiness.assign(Roles(), applied.others)
    try:
        hosts = readiness.await_hosts(applied.hosts)
        expects_nomad = mentions_nomad(applied.example.folder)
        probe = RoleDiscovery(
            hosts,
            applied.hosts,
            applied.hints,
            applied.divisible,
            readiness.deadline,
            expects_nomad=expects_nomad,
            folds=True,
        )
        layout = readiness.phase(ROLES_FOUND, probe)
    except (BrokenError, WaitTimeout) as error:
        if groups := _groups_to_leave_out(error.causes, applied.hosts):
            error.add_note(f"{OTHER_HOSTS} {','.join(groups)}")
        raise
    for host in hosts:
        if group := layout.moved.get(host.instance_id):
            alone = [Group(group, instance_ids=(host.instance_id,))]
            adopt(alone, run_id=context.run.run_id, target=context.target, tags={}, deadline=readiness.deadline)
            host.move(replace(host.instance, group=group), host.address)
    for group in layout.others:
        context.progress(f"the hosts of {group} run neither Consul nor Nomad, and are not part of the cluster")
    others = (*applied.others, *layout.others)
    members = sorted(
        (host for host in hosts if host.instance.group not in others),
        key=lambda one: (one.instance.group, one.instance_id),
    )
    counts = Counter(host.instance.group for host in members)
    sizes = {group: counts[group] for group in (*applied.hosts, *counts) if counts[group] or not applied.hosts[group]}
    readiness.assign(layout.roles, others, sizes)
    outputs = {**applied.outputs, **{f"num_{group}": count for group, count in sizes.items()}}
    example = applied.example.deployed(outputs, layout.roles)
    return replace(applied, example=example, outputs=outputs, hosts=sizes, others=others), members
