"""moto's Route 53, corrected, and the records that it has for the VPC's resolver."""

import re
from collections.abc import Iterable, Sequence
from typing import Any

from moto.core.responses import ActionResult
from moto.route53.models import route53_backends
from moto.route53.responses import Route53

from nomad_testkit.ec2.aws_services import ZONE_WITH_ID
from nomad_testkit.ec2.vpc.resolver import ALIAS, Record

_BALANCER = re.compile(r".+\.([\w-]+\.elb|elb\.[\w-]+)\.amazonaws\.com")
_create_hosted_zone = Route53.create_hosted_zone


def _create_zone(response: Any) -> ActionResult:
    """Answer CreateHostedZone. A zone with a VPC is private; moto would drop the VPC unless the request says so."""
    if response._get_param("VPC.VPCId"):
        response.params.setdefault("HostedZoneConfig", {})["PrivateZone"] = True
    result = _create_hosted_zone(response)
    reference = response._get_param("CallerReference") or ""
    if reference.startswith(ZONE_WITH_ID):
        zones = response.backend.zones
        made = [key for key, zone in zones.items() if zone.caller_reference == reference][-1]
        zone = zones.pop(made)
        zone.resource_id = reference.removeprefix(ZONE_WITH_ID)
        zones.setdefault(zone.resource_id, zone)  # two runs may ask at once
    return result


def records(ec2: Any, balancer: Sequence[str], name: str, client: str) -> list[Record] | None:
    """Return the records of a name for a client; `balancer` are the addresses of a load balancer with this name.

    Hosts get the private address of an interface, and this machine the one at which it reaches the interface.
    """
    interfaces = {key: eni for eni in ec2.enis.values() for key in (eni.private_ip_address, eni.public_ip)}
    vpc_id = interfaces[client].subnet.vpc_id if client in interfaces else None
    if not balancer and _BALANCER.fullmatch(name):
        return []
    zones = route53_backends[ec2.account_id][ec2.partition].zones.values()
    found = [Record("A", address) for address in balancer] or _zone_records(zones, name, vpc_id)

    def reachable(record: Record) -> Record:
        eni = interfaces.get(record.value) if record.type == "A" else None
        return record if eni is None else Record("A", eni.private_ip_address if vpc_id else eni.machine_side)

    return found and list(map(reachable, found))


def _zone_records(zones: Iterable[Any], name: str, vpc_id: str | None) -> list[Record] | None:
    """Return the records of a name in the zones of a VPC, or for None, of any VPC.

    The result is empty if a private zone lacks the name, and None if no zone decides. A public zone counts as
    delegated, but hides no name of the internet.
    """
    seen = [zone for zone in zones if f".{name}".endswith(f".{_plain(zone.name)}") and _is_visible(zone, vpc_id)]
    if not seen:
        return None
    zone = max(seen, key=lambda zone: (zone.private_zone, len(zone.name)))
    labels = name.split(".")
    for wanted in (name, *(".".join(["*", *labels[start:]]) for start in range(1, len(labels)))):
        # Routing policies are not evaluated: the answer has the values of all sets but a secondary one.
        if sets := [one for one in zone.rrsets if _plain(one.name) == wanted and one.failover != "SECONDARY"]:
            return [record for one in sets for record in _records(one)]
    return [] if zone.private_zone else None


def _is_visible(zone: Any, vpc_id: str | None) -> bool:
    return not zone.private_zone or vpc_id is None or any(vpc.get("vpc_id") == vpc_id for vpc in zone.vpcs)


def _plain(name: str) -> str:
    r"""Return a name without Route 53's escapes, in lower case and without the last dot.

    >>> _plain(r"\052.Nomad.internal.")
    '*.nomad.internal'
    """
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), name).lower().rstrip(".")


def _records(record_set: Any) -> list[Record]:
    if record_set.alias_target:
        return [Record(f"{ALIAS}{record_set.type}", _plain(record_set.alias_target["DNSName"]))]
    return [
        Record(record_set.type, value["Value"] if isinstance(value, dict) else value) for value in record_set.records
    ]


Route53.create_hosted_zone = _create_zone
