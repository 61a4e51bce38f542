"""The kinds of parts that the cloud's EC2 consists of.

A module beside this one that has a subclass of one of them needs no other registration: `installation` loads them all,
and makes one class of the parts of a kind, which takes the place of moto's.
"""

from types import SimpleNamespace
from typing import Any

from moto.ec2.models import EC2Backend
from moto.ec2.responses import EC2Response

lazy from nomad_testkit.ec2.api.hardware import Hardware


class Ec2Requests(EC2Response):
    """Answers requests: CreateImage by a method `create_image`, and so on."""


class Ec2Part(EC2Backend):
    """Does what requests ask for, and corrects differences between moto and AWS."""

    hardware: Hardware


def ec2_backend(hardware: Hardware) -> Any:
    """Return the class of the whole EC2, with all parts that are loaded."""
    requests, parts = (
        tuple(sorted(kind.__subclasses__(), key=lambda part: str(part.__module__))) for kind in (Ec2Requests, Ec2Part)
    )
    answers = type("CloudEc2Response", requests, {})
    where = SimpleNamespace(url_paths={"{0}/": answers.dispatch})  # type: ignore[attr-defined]
    return type("CloudEc2Backend", parts, {"hardware": hardware, "_url_module": where})
