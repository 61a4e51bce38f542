"""Create the hosted zones that a configuration names by their ids, in the embedded EC2.

Each gets the very id that the configuration has. So no file has to change, and a policy that spells the id out fits.
"""

import re
from collections import Counter
from contextlib import suppress
from typing import Any

from nomad_testkit.ec2.aws_services import ZONE_WITH_ID
from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Instance, Scope
from nomad_testkit.provision.terraform.config.origins import origins, parts
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.redaction import redact
from nomad_testkit.targets.base import Target
lazy from nomad_testkit.targets.embedded.target import EmbeddedTarget

_ID = re.compile(r"(?:/hostedzone/)?(Z[A-Z0-9]{1,31})")
_DOMAIN = re.compile(r"(?:^|\.)([a-z0-9-]+\.[a-z]{2,})\.?$")


def is_zone_id(text: str) -> bool:
    """Return whether a text is the id of a hosted zone, for which a run provides a stand-in."""
    return bool(_ID.fullmatch(text))


def provide_zones(values: Values, target: Target) -> list[str]:
    """Create the zones that an embedded EC2 does not have, and return a substitution for each stand-in."""
    if not isinstance(target, EmbeddedTarget):
        return []
    lines = []
    for zone_id, name in named_zones(values).items():
        client = target.ec2.client("route53")  # as the cloud's owner: a run on AWS never needs this permission
        if _zone(client, zone_id) is None:
            # A lookup by name has to find one zone only, which the set-up configuration may have created.
            is_taken = any(one["Name"] == f"{name}." for one in client.list_hosted_zones()["HostedZones"])
            client.create_hosted_zone(
                Name=_made_up(zone_id) if is_taken else name, CallerReference=ZONE_WITH_ID + zone_id
            )
        if (zone := _zone(client, zone_id)) and zone.get("CallerReference") == ZONE_WITH_ID + zone_id:
            lines.append(zone_substitution(zone_id, zone["Name"].rstrip(".")))
    return lines


def zone_substitution(zone_id: str, name: str) -> str:
    """Return the line about a stand-in."""
    return redact(f"an empty hosted zone, {name}, stands in for the zone {zone_id}")


def named_zones(values: Values) -> dict[str, str]:
    """Return a name for each zone id in a configuration and its values; on AWS, nothing stands in."""
    if not values.embedded:
        return {}
    found: dict[str, list[str]] = {}
    for instance in Scope(values.root, Inputs(values.example.variables, {})).walk():
        if instance.block.labels[0].startswith("aws_route53_") and "zone_id" in instance.block.body:
            for zone_id in _ids(instance, values):
                found.setdefault(zone_id, []).extend(_domains(instance))
    return {
        zone_id: Counter(names).most_common(1)[0][0] if names else _made_up(zone_id) for zone_id, names in found.items()
    }


def _made_up(zone_id: str) -> str:
    return f"{zone_id.lower()}.example"


def _ids(instance: Instance, values: Values) -> list[str]:
    texts: list[Any] = []
    try:
        texts.append(instance.get("zone_id"))
    except UnknownError:  # such as a choice that only the plan makes
        body = instance.block.body
        for origin in origins(instance.scope.module, body["zone_id"], owner=body):
            texts += [origin.literal, *parts(values.example.variables.get(origin.variable), origin.path)]
    return [found[1] for text in texts if (found := _ID.fullmatch(str(text)))]


def _domains(instance: Instance) -> list[str]:
    """Return the domain of a record. The provider appends the zone's name to any other, which no host would find."""
    with suppress(UnknownError):
        return _DOMAIN.findall(str(instance.get("name") or "").lower())
    return []


def _zone(client: Any, zone_id: str) -> dict[str, Any] | None:
    with suppress(client.exceptions.NoSuchHostedZone):
        return dict(client.get_hosted_zone(Id=zone_id)["HostedZone"])
    return None
