"""Which job needs which: the services that each registers and looks up, in the sections of a record."""

import re
from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any

from nomad_testkit.baseline.record import Facts, Value
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.views.delta import Delta, items_of
from nomad_testkit.baseline.wording import safe_key
from nomad_testkit.jobs.lookups import Service, lookups_of, registrations_of
from nomad_testkit.words import short_list

Jobs = Mapping[str, Facts]
"""The facts of each job, by its section."""

SERVICES = "services"
"""The section of a lost service; its name is the key."""
REGISTERS, LOOKS_UP = "it registers", "it looks up"


def service_facts(spec: Mapping[str, Any], general: General) -> dict[str, Value]:
    """Return what a job registers and looks up."""
    return {REGISTERS: stored(registrations_of(spec), general), LOOKS_UP: stored(lookups_of(spec), general)}


def stored(services: Iterable[Service], general: General) -> list[str]:
    """Return services as a fact."""
    return sorted({"|".join(safe_key(general(part)).replace("|", "") for part in one) for one in services})


def _read(jobs: Iterable[Facts], key: str) -> set[Service]:
    return {Service(*text.split("|")) for facts in jobs for text in items_of(facts.get(key))}


def _is_among(wanted: Service, registered: Iterable[Service]) -> bool:
    """A reference that only a client can fill in may stand for anything."""
    patterns = ([re.sub(r"\$\{.*?\}", "*", part) for part in one] for one in registered)
    return any(all(map(fnmatchcase, wanted, pattern, strict=False)) for pattern in patterns)


def looks_up(job: Facts, other: Facts) -> bool:
    """Return whether a job looks up the name of a service that another registers, with any tag and in any registry."""
    offered = [Service(one.name, "") for one in _read([other], REGISTERS)]
    return any(_is_among(Service(one.name, ""), offered) for one in _read([job], LOOKS_UP))


def unregistered(jobs: Jobs) -> dict[str, set[Service]]:
    """Return the services that each job looks up, and that none registers."""
    registered = _read(jobs.values(), REGISTERS)
    return {
        job: {one for one in _read([facts], LOOKS_UP) if not _is_among(one, registered)} for job, facts in jobs.items()
    }


def described(service: Service) -> str:
    """Describe a lookup. Acceptances hold these words."""
    tag = f" with the tag {service.tag}" if service.tag else ""
    return f"the service {service.name}{tag} in {service.registry}"


def looked_up(jobs: Jobs) -> set[Service]:
    """Return what any of some jobs looks up."""
    return _read(jobs.values(), LOOKS_UP)


def dependents(name: str, jobs: Jobs) -> set[str]:
    """Return the jobs that look up an unregistered service, and those that need these jobs in turn."""
    found = {job for job, services in unregistered(jobs).items() if any(one.name == name for one in services)}
    while True:
        offered = _read((jobs[job] for job in found), REGISTERS)
        further = {job for job in jobs.keys() - found if offered & _read([jobs[job]], LOOKS_UP)}
        if not further:
            return found
        found |= further


def lost_services(old: Jobs, new: Jobs) -> Iterator[Delta]:
    """Yield a loss for each service that was registered, is still looked up, and is no longer registered."""
    before, now = _read(old.values(), REGISTERS), _read(new.values(), REGISTERS)
    lost: dict[str, dict[str, Service]] = {}
    for job, services in sorted(unregistered(new).items()):
        for service in sorted(services & before, reverse=True):
            lost.setdefault(service.name, {})[job] = service
    for name, users in sorted(lost.items()):
        verb = "looks" if len(users) == 1 else "look"
        what = _what_is_lost(min(users.values()), now)
        sentence = f"service {name} {what}, but {short_list(list(users), 3)} still {verb} it up"
        items = tuple(f"{job} still looks it up" for job in users)
        yield Delta(name, True, None, is_loss=True, items=items, sentence=sentence)


def _what_is_lost(service: Service, registered: set[Service]) -> str:
    if service._replace(tag="") in registered:
        return f"no longer has the tag {service.tag}"
    if any(one.name == service.name for one in registered):
        return f"is no longer registered in {service.registry}"
    return "is no longer registered by any job"
