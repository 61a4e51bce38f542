"""Which registries the cloud stands in for."""

import re

from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.ec2.vpc.names import is_api_name

PUBLIC_ECR = "public.ecr.aws"
_PRIVATE_ECR = r"[0-9]{12}\.dkr[.-]ecr(-fips)?\.[\w-]+\.(amazonaws\.com(\.cn)?|on\.aws)"
_KNOWN = re.compile(
    r"(index\.|registry-1\.)docker\.io|registry\.hub\.docker\.com|(ghcr|quay|lscr|nvcr)\.io|([\w-]+\.)?gcr\.io"
    r"|registry\.(k8s\.io|gitlab\.com|access\.redhat\.com|fedoraproject\.org)|mcr\.microsoft\.com|docker\.elastic\.co"
    rf"|{re.escape(PUBLIC_ECR)}|[\w-]+-docker\.pkg\.dev|{_PRIVATE_ECR}"
)
_NOT_RESOLVED = re.compile(r"[^.]*|[0-9.]+|.*\.(localhost|local|consul)")
"""Host names that a host does not look up at the cloud's resolver."""
_OF_INSTANCE = re.compile(r".*\.(ec2\.internal|compute\.internal|compute(-1)?\.amazonaws\.com)")
_HTTP = 80


def is_known(host: str) -> bool:
    """Return whether a registry exists from the start. Any other one does once a job or a loaded image names it."""
    return bool(_KNOWN.fullmatch(host))


def is_in_aws(host: str) -> bool:
    """Return whether a request to a registry would go to an AWS account."""
    return is_api_name(host) or bool(re.fullmatch(_PRIVATE_ECR, host))


def can_stand_in(image: Reference) -> bool:
    """Return whether hosts would ask the cloud for an image, and its registry is not one of them."""
    return not (_NOT_RESOLVED.fullmatch(image.host) or _OF_INSTANCE.fullmatch(image.host)) and image.port != _HTTP
