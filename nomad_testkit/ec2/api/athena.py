"""What moto's Athena lacks for Terraform: the defaults of a work group, and its tags if it has none."""

from typing import Any

from moto.athena.models import AthenaBackend

_list_tags = AthenaBackend.list_tags_for_resource
_create = AthenaBackend.create_work_group


def _create_work_group(backend: Any, name: str, configuration: dict[str, Any] | None, *more: Any, **named: Any) -> Any:
    """Publish metrics by default, as the provider expects of a work group without a configuration."""
    return _create(backend, name, {"PublishCloudWatchMetricsEnabled": True, **(configuration or {})}, *more, **named)


def _list_tags_for_resource(backend: Any, resource_arn: str) -> Any:
    """Return None, which moto reports as a missing resource, only if it is missing."""
    exists = any(resource.arn == resource_arn for resource in backend.iter_tagged_resources())
    return _list_tags(backend, resource_arn) or ({"Tags": []} if exists else None)


AthenaBackend.create_work_group = _create_work_group
AthenaBackend.list_tags_for_resource = _list_tags_for_resource
