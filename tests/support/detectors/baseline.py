"""The differences between two records that `release_losses` does not have."""

from typing import Any

from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.record import AT_TIMES, FILES, JOB_SPECS, Group, Record
from nomad_testkit.baseline.sources.findings import facts_of, not_checked
from nomad_testkit.baseline.views.jobs import FILE
from support.detectors.case import Case, Cases


def _differs(name: str, old: Record, new: Record, *, lost: str = "", changed: str = "") -> Case:
    """Require one loss, one other difference, or neither; each is given by a part of its sentence."""
    found = compare(old, new)
    told = [(one.is_loss, (lost or changed) in str(one)) for one in found.differences if one.key != "Version"]
    assert told == ([(bool(lost), True)] if lost or changed else []), f"{name}: {list(map(str, found.differences))}"
    return name, [loss.result() for loss in found.losses]


def _clients(sections: Any, hosts: int = 1) -> Record:
    return Record({"clients": Group(sections, hosts)})


def hosts() -> Cases:
    def node(version: str, **facts: str) -> Record:
        return _clients({"config nomad": {"Version": version}, "node": facts})

    cni = {"attr.plugins.cni": "1.5"}
    yield _differs("an attribute is gone", node("1.9.7", **cni), node("1.9.7"), lost="attr.plugins.cni")
    yield _differs("an upgrade has dropped it", node("1.9.7", **cni), node("1.11.3"), changed="attr.plugins.cni")
    upgrade = compare(node("1.9.7", **cni), node("1.11.3")).differences
    assert [one.package for one in upgrade if one.section == "node"] == ["nomad"]
    yield _differs("more hosts", _clients({}), _clients({}, hosts=2), changed="2")
    grown = Record({**_clients({}).groups, "gpu": Group({}, 1)})
    yield _differs("a new group", _clients({}), grown, changed="gpu")
    gauges = {"metrics nomad": {"nomad.raft.replication": True}}
    three, one = (Record({"servers": Group(facts, size, ("nomad_servers",))}) for facts, size in ((gauges, 3), ({}, 1)))
    assert not compare(three, one).losses, "a single server has no followers"
    yield _differs("a process has ended", _clients({"limits a.service": {"user": "app"}}), _clients({}))


def metrics() -> Cases:
    def published_by(*names: str) -> Record:
        roles = {"seed": "nomad_servers", "others": "nomad_servers", "clients": "nomad_clients"}
        gauge = {"nomad.nomad.autopilot.healthy": True}
        facts = {name: {"metrics nomad": gauge if name in names else {}} for name in roles}
        return Record({name: Group(facts[name], 1, (role,)) for name, role in roles.items()})

    yield _differs("another group has the leader", published_by("others"), published_by("seed"))
    yield _differs("no server has it", published_by("others"), published_by(), lost="autopilot")
    yield _differs("one group has lost it", published_by("seed", "others"), published_by("seed"), lost="autopilot")
    assert compare(published_by("clients", "others"), published_by("seed")).losses, "a client has no leader"


def findings() -> Cases:
    def found(rule: str, text: str) -> Record:
        return _clients({"findings": facts_of([(rule, text)])})

    sound, full = _clients({"findings": {}}), found("disk-space", "/ is 85% full")
    yield _differs("a new finding", sound, full, lost="now reports")
    yield _differs("a finding is gone", full, sound, changed="no longer reports")
    yield _differs("a little fuller", full, found("disk-space", "/ is 90% full"), changed="85 to 90")
    yield _differs("much fuller", full, found("disk-space", "/ is 95% full"), lost="85 to 95")
    few = found("open-files-limit", "nomad may open 4096 files")
    yield _differs(
        "a little lower", few, found("open-files-limit", "nomad may open 4000 files"), changed="4096 to 4000"
    )
    yield _differs("much lower", few, found("open-files-limit", "nomad may open 1024 files"), lost="4096 to 1024")
    yield _differs("its rule was not checked", _clients({"findings": not_checked("disk-space")}), full)
    waived = _clients({"findings": dict.fromkeys(full.groups["clients"].sections["findings"], AT_TIMES)})
    yield _differs("it was waived", waived, full)


def leaks() -> Cases:
    def logged(*secrets: str) -> Record:
        return Record({}, views={FILES: {"clients": Group({"leaks": dict.fromkeys(secrets, True)})}})

    leak = "the secret of consul.token in the console"
    yield _differs("a new leak", logged(), logged(leak), lost="consul.token")
    yield _differs("a mended leak", logged(leak), logged(), changed="consul.token")


def jobs() -> Cases:
    def repository(**settings: Any) -> Record:
        sections = {"job web": {FILE: "web.nomad", **settings}} if settings else {}
        return Record({}, views={JOB_SPECS: {JOB_SPECS: Group(sections)}})

    yield _differs("a new job", repository(), repository(priority=50), changed="web added")
    yield _differs("another order", repository(data=["a", "b"]), repository(data=["b", "a"]), changed="reordered")
    yield _differs(
        "a long value", repository(args="-a " * 30 + "-x"), repository(args="-a " * 30 + "-y"), changed="-x`"
    )
    assert compare(repository(args="-a " * 30), repository(args="-b")).differences[0].new == "-b"
