"""DNS names of API endpoints and instances, in the format of AWS."""

import functools
import json
import re
from importlib.resources import files

API_SERVICES = ("ec2", "autoscaling", "iam", "sts", "s3")
"""The services of the cloud's API that are loaded at its start; each other one is loaded at its first request."""
_INSTANCES = re.compile(r"(.+\.)?compute(-1)?\.amazonaws\..+")


@functools.cache
def api_domains() -> tuple[str, ...]:
    """Return the domains of AWS's endpoints in all partitions, as its SDKs know them, each with a leading dot."""
    partitions = json.loads((files("botocore") / "data" / "partitions.json").read_bytes())["partitions"]
    outputs = [partition["outputs"] for partition in partitions]
    return tuple(sorted({f".{output[kind]}" for output in outputs for kind in ("dnsSuffix", "dualStackDnsSuffix")}))


def is_api_name(name: str) -> bool:
    """Whether a name is an endpoint of AWS: of any service, region and partition, dual-stack, FIPS or a bucket's.

    >>> [is_api_name(name) for name in ("sts.amazonaws.com", "ec2.eu-west-1.api.aws", "amazonaws.com")]
    [True, True, False]
    """
    return name.endswith(api_domains()) and not _INSTANCES.fullmatch(name)


def private_domain(region: str) -> str:
    """Return the domain of private names.

    >>> private_domain("eu-west-1")
    'eu-west-1.compute.internal'
    """
    return "ec2.internal" if region == "us-east-1" else f"{region}.compute.internal"


def private_hostname(private_ip: str, region: str) -> str:
    """Return the private name of an instance.

    >>> private_hostname("172.31.0.4", "us-east-1")
    'ip-172-31-0-4.ec2.internal'
    """
    return f"ip-{private_ip.replace('.', '-')}.{private_domain(region)}"


def public_domain(region: str) -> str:
    """Return the domain of public names.

    >>> public_domain("us-east-1")
    'compute-1.amazonaws.com'
    """
    return "compute-1.amazonaws.com" if region == "us-east-1" else f"{region}.compute.amazonaws.com"


def public_hostname(public_ip: str, region: str) -> str:
    """Return the public name of an instance.

    >>> public_hostname("127.31.0.4", "us-east-1")
    'ec2-127-31-0-4.compute-1.amazonaws.com'
    """
    return f"ec2-{public_ip.replace('.', '-')}.{public_domain(region)}"
