"""What moto's Athena lacks for Terraform: the tags of a work group that has none."""

from __future__ import annotations

from typing import Any

from moto.athena.models import AthenaBackend

_list_tags = AthenaBackend.list_tags_for_resource


def _list_tags_for_resource(backend: Any, resource_arn: str) -> Any:
    """Return None, which moto reports as a missing resource, only if it is missing."""
    exists = any(resource.arn == resource_arn for resource in backend.iter_tagged_resources())
    return _list_tags(backend, resource_arn) or ({"Tags": []} if exists else None)


AthenaBackend.list_tags_for_resource = _list_tags_for_resource
