"""The facts that audits observed on real hosts, for rules to judge again without any.

The first recording of a cluster has a whole server and a whole client, which are sound, and what differs from these on
its other hosts. Each later one has only what has changed on each host since the one before.
"""

import copy
import json
import re
from base64 import b64decode, b64encode
from dataclasses import asdict
from datetime import datetime
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any

from nomad_testkit.agents.agent import Agent
from nomad_testkit.audit import AgentFacts, ClusterFacts, HostFacts, NotChecked
from nomad_testkit.audit.facts import Cloud
from nomad_testkit.audit.on_disk import OnDisk
from nomad_testkit.audit.tokenless import Tokenless
from nomad_testkit.cluster.host import Host
from nomad_testkit.redaction import hide_known
from nomad_testkit.targets.network import Instance

Json = dict[str, Any]

FOLDER = Path(__file__).parents[2] / "hosts/audit/recorded"
SERIES = (
    ("sound", "look-alikes", "defects", "two-voters", "one-voter"),
    ("encrypted-look-alikes", "encrypted-defects"),
)
"""The recordings of each cluster, in their order."""
NAMES = [name for series in SERIES for name in series]
GONE = "(gone)"
"""In a difference, the value of a key that the sound host has and this one does not."""
NOT_CHECKED = "(not checked)"
"""The only key of a fact that could not be observed; its value says why."""
_NOISE = {"BlockDeviceMappings", "Coord", "Events", "Hash", "UpdateTime", "UserData", "os.signals", "raft", "runtime"}
"""Keys that no rule reads, and whose values are long or change all the time."""
_GOSSIP_KEY = re.compile(r"[A-Za-z0-9+/]{43}=")


def snapshot(facts: ClusterFacts) -> Json:
    """Return facts in JSON's types, without secrets. Judge them first: the cloud is only asked when a rule needs it."""
    answers = {_name_of(key): answer for key, answer in facts.cloud._known.items()}
    instances, groups = answers.pop("instances"), answers.pop("groups")
    hosts = {}
    for host in facts.hosts:
        in_cloud = {"ec2": instances[host.host.instance_id], "scaling_group": groups[host.host.instance_id]}
        hosts[host.name] = _of_host(host) | in_cloud
    leaders = {_name_of(key): response for key, response in facts.observed.items()}
    observed_at = facts.hosts[0].observed_at
    cluster = {"observed_at": observed_at, "region": facts.cloud.region, "cloud": answers, "leaders": leaders}
    text = _without_secrets(json.dumps({"cluster": cluster, "hosts": hosts}, default=_encoded))
    return dict(json.loads(text, object_hook=_without_noise))


def _without_noise(facts: Json) -> Json:
    return {key: value for key, value in facts.items() if key not in _NOISE}


def _name_of(key: Any) -> str:
    return key if isinstance(key, str) else ": ".join(key)


def _of_host(host: HostFacts) -> Json:
    return {
        "instance": asdict(host.host.instance),
        "roles": sorted(host.roles),
        "node": host.observed_node,
        "sections": host.sections,
        "clock_offset": host.clock_offset,
        **{name: _of_agent(agent) for name, agent in host.agents.items()},
    }


def _of_agent(agent: AgentFacts) -> Json:
    return {
        "installed": agent.installed.describe(),
        "observed": agent.observed,
        "on_disk": asdict(agent.on_disk),
        "served": agent.served,
        "tokenless": agent.tokenless,
        "is_token_accepted": agent.is_token_accepted,
    }


def _encoded(value: object) -> Any:
    if isinstance(value, NotChecked):
        return {NOT_CHECKED: str(value)}
    if isinstance(value, Tokenless):
        return asdict(value)
    if isinstance(value, bytes):
        return b64encode(value).decode()
    assert isinstance(value, datetime), value
    return value.isoformat()


def _without_secrets(text: str) -> str:
    """Number the gossip keys, since a rule compares them, and hide all other secrets."""
    keys = re.findall(rf'"({_GOSSIP_KEY.pattern})\\?"', text)
    for number, key in enumerate(dict.fromkeys(keys)):
        text = text.replace(key, f"(key {number})")
    return hide_known(re.sub(r'(?<="SecretID": ")[^"]+', "(hidden)", text))


def restored(recording: Json) -> ClusterFacts:
    """Return the facts of a snapshot."""
    cluster = recording["cluster"]
    cloud = Cloud(_unrecorded, region=cluster["region"])
    cloud._known = {_key_of(name): _fact(answer) for name, answer in cluster["cloud"].items()}
    cloud._known |= {"instances": {}, "groups": {}}
    hosts = []
    for name, stored in recording["hosts"].items():
        host = _host(name, stored, cloud)
        host.observed_at = datetime.fromisoformat(cluster["observed_at"])
        cloud._known["instances"][host.host.instance_id] = stored["ec2"]
        cloud._known["groups"][host.host.instance_id] = stored["scaling_group"]
        hosts.append(host)
    return ClusterFacts(hosts, cloud, {_key_of(name): _fact(one) for name, one in cluster["leaders"].items()})


def _unrecorded(service: str) -> None:
    raise AssertionError(f"this request to {service} is not recorded; run `tox -e audit -- --record`")


def _key_of(name: str) -> Any:
    return tuple(name.split(": ")) if ": " in name else name


def _fact(value: Any) -> Any:
    if isinstance(value, dict) and NOT_CHECKED in value:
        return NotChecked(value[NOT_CHECKED])
    return value


def _host(name: str, stored: Json, cloud: Cloud) -> HostFacts:
    agents = [Agent.from_description(stored[agent]["installed"]) for agent in ("consul", "nomad") if agent in stored]
    instance = Instance(**stored["instance"])
    host = Host(instance, address=instance.private_ip, ssh_user="admin", key_path=Path("no-key"), agents=agents)
    facts = HostFacts(host, name, frozenset(stored["roles"]), cloud, clock_offset=stored["clock_offset"])
    facts.observed_node, facts.sections = _fact(stored["node"]), _fact(stored["sections"])
    for agent in agents:
        facts.agents[agent.name] = _agent(facts, agent, stored[agent.name])
    return facts


def _agent(host: HostFacts, installed: Agent, stored: Json) -> AgentFacts:
    files = {path: [(name, value) for name, value in pairs] for path, pairs in stored["on_disk"]["files"].items()}
    agent = AgentFacts(host, installed, _fact(stored["observed"]), OnDisk(**stored["on_disk"] | {"files": files}))
    agent.served = {int(port): _certificate(one) for port, one in stored["served"].items()}
    agent.is_token_accepted = _fact(stored["is_token_accepted"])
    agent.tokenless = _fact(stored["tokenless"])
    if isinstance(rights := agent.tokenless, dict):
        by_default, by_anonymous = ([tuple(one) for one in rights[key]] for key in ("by_default", "by_anonymous"))
        agent.tokenless = Tokenless(by_default, by_anonymous, rights["services"])
    return agent


def _certificate(stored: Any) -> Any:
    return b64decode(stored) if isinstance(stored, str) else _fact(stored)


def _has_keys(value: object) -> bool:
    return isinstance(value, dict) and NOT_CHECKED not in value


def difference(sound: Any, found: Any) -> Any:
    """Return what `patched` needs to make `found` of `sound`."""
    if not (_has_keys(sound) and _has_keys(found)):
        return found
    changed = [key for key in found if sound.get(key, GONE) != found[key]]
    differing = {key: difference(sound.get(key), found[key]) for key in changed}
    return differing | dict.fromkeys(sorted(sound.keys() - found.keys()), GONE)


def patched(sound: Any, differing: Any) -> Any:
    """Return a copy of `sound` with some keys changed, at any depth."""
    if not (_has_keys(sound) and _has_keys(differing)):
        return differing
    changed = sound | {key: patched(sound.get(key), value) for key, value in differing.items()}
    return {key: value for key, value in changed.items() if value != GONE}


def _first_of_group(host: str) -> str:
    return f"{host.partition('-')[0]}-0"


def save(snapshots: dict[str, Json]) -> None:
    """Write all recordings."""
    files = {}
    for series in SERIES:
        first = copy.deepcopy(snapshots[series[0]])
        for host, facts in first["hosts"].items():
            if host != _first_of_group(host):
                first["hosts"][host] = difference(first["hosts"][_first_of_group(host)], facts)
        files[series[0]] = first
        for before, name in pairwise(series):
            files[name] = difference(snapshots[before], snapshots[name])
    for name, content in files.items():
        (FOLDER / f"{name}.json").write_text(json.dumps(content, indent=1) + "\n")


@cache
def load(name: str) -> Json:
    """Return a recording as the snapshot that it was. Change it only by `patched`."""
    stored: Json = json.loads((FOLDER / f"{name}.json").read_text())
    (series,) = (series for series in SERIES if name in series)
    if name != series[0]:
        return dict(patched(load(series[series.index(name) - 1]), stored))
    hosts = {host: patched(stored["hosts"][_first_of_group(host)], facts) for host, facts in stored["hosts"].items()}
    return stored | {"hosts": hosts}
