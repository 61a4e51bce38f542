"""What moto's ElastiCache lacks for Terraform: deletions that finish, a group's members, and parameter groups."""

from typing import Any

from moto.core.responses import ActionResult, EmptyResult
from moto.elasticache.exceptions import CacheSubnetGroupNotFound, ElastiCacheException
from moto.elasticache.models import ElastiCacheBackend
from moto.elasticache.responses import ElastiCacheResponse

_VERSIONS = {"memcached": "1.6.22", "redis": "7.1.0", "valkey": "8.0.1"}
"""For a request without one."""
_create_cluster = ElastiCacheBackend.create_cache_cluster
_describe_clusters = ElastiCacheBackend.describe_cache_clusters
_delete_cluster = ElastiCacheBackend.delete_cache_cluster
_delete_group = ElastiCacheBackend.delete_replication_group


class _NoParameterGroupError(ElastiCacheException):
    code = "CacheParameterGroupNotFound"


class _ParameterGroupExistsError(ElastiCacheException):
    code = "CacheParameterGroupAlreadyExists"


def _version(engine: str, version: str | None) -> str:
    """Return a version as AWS reports it, with its patch level."""
    parts = (version or _VERSIONS.get(engine, _VERSIONS["redis"])).replace("x", "0").split(".")
    return ".".join([*parts, "0", "0"][:3])


def _create_cache_cluster(backend: Any, **request: Any) -> Any:
    cluster = _create_cluster(backend, **request)
    cluster.engine_version = _version(cluster.engine, cluster.engine_version)
    return cluster


def _describe_cache_clusters(backend: Any, cache_cluster_id: str | None = None) -> list[Any]:
    """Find the members of replication groups too: the provider reads most of a group's settings from the first."""
    for group in (one for one in backend.replication_groups.values() if cache_cluster_id in one.member_clusters):
        member = {
            "CacheClusterId": cache_cluster_id,
            "CacheClusterStatus": "available",
            "CacheNodeType": group.cache_node_type,
            "CacheParameterGroup": {"CacheParameterGroupName": group.cache_parameter_group_name},
            "CacheSubnetGroupName": group.cache_subnet_group_name,
            "SecurityGroups": [{"SecurityGroupId": name} for name in group.security_group_ids or ()],
            "Engine": group.engine,
            "EngineVersion": _version(group.engine, group.engine_version),
            "PreferredMaintenanceWindow": group.preferred_maintenance_window,
            "ReplicationGroupId": group.replication_group_id,
            "AutoMinorVersionUpgrade": group.auto_minor_version_upgrade,
            "AtRestEncryptionEnabled": group.at_rest_encryption_enabled,
            "TransitEncryptionEnabled": group.transit_encryption_enabled,
            "TransitEncryptionMode": group.transit_encryption_mode,
        }
        return [member]
    return list(_describe_clusters(backend, cache_cluster_id))


def _delete_cache_cluster(backend: Any, cache_cluster_id: str) -> Any:
    _delete_cluster(backend, cache_cluster_id)  # moto would leave it "deleting" for ever
    return backend.cache_clusters.pop(cache_cluster_id)


def _delete_replication_group(backend: Any, replication_group_id: str, retain_primary_cluster: bool | None) -> Any:
    _delete_group(backend, replication_group_id, retain_primary_cluster)
    return backend.replication_groups.pop(replication_group_id)


def _delete_cache_subnet_group(response: Any) -> Any:
    name = response._get_param("CacheSubnetGroupName")
    if response.elasticache_backend.cache_subnet_groups.pop(name, None) is None:
        raise CacheSubnetGroupNotFound(name)
    return EmptyResult()


def _parameter_groups(response: Any) -> dict[str, dict[str, Any]]:
    groups: dict[str, dict[str, Any]] = vars(response.elasticache_backend).setdefault("parameter_groups", {})
    return groups


def _parameter_group(response: Any) -> dict[str, Any]:
    if (name := response._get_param("CacheParameterGroupName")) not in _parameter_groups(response):
        raise _NoParameterGroupError(f"CacheParameterGroup {name} not found.")
    return _parameter_groups(response)[name]


def _create_cache_parameter_group(response: Any) -> Any:
    backend, name = response.elasticache_backend, response._get_param("CacheParameterGroupName")
    if name in _parameter_groups(response):
        raise _ParameterGroupExistsError(f"Parameter group {name} already exists")
    group = {key: response._get_param(key) for key in ("CacheParameterGroupFamily", "Description")}
    arn = f"arn:aws:elasticache:{backend.region_name}:{backend.account_id}:parametergroup:{name}"
    _parameter_groups(response)[name] = group | {"CacheParameterGroupName": name, "ARN": arn, "values": {}}
    backend.tagging_service.tag_resource(arn, response._get_param("Tags", []))
    return ActionResult({"CacheParameterGroup": _parameter_group(response)})


def _describe_cache_parameter_groups(response: Any) -> Any:
    is_named = response._get_param("CacheParameterGroupName")
    groups = [_parameter_group(response)] if is_named else list(_parameter_groups(response).values())
    return ActionResult({"CacheParameterGroups": groups})


def _modify_cache_parameter_group(response: Any) -> Any:
    group = _parameter_group(response)
    group["values"] |= {one["ParameterName"]: one for one in response._get_param("ParameterNameValues", [])}
    return ActionResult(group)


def _describe_cache_parameters(response: Any) -> Any:
    values = _parameter_group(response)["values"].values()
    return ActionResult({"Parameters": [{**one, "Source": "user"} for one in values]})


def _delete_cache_parameter_group(response: Any) -> Any:
    del _parameter_groups(response)[_parameter_group(response)["CacheParameterGroupName"]]
    return EmptyResult()


ElastiCacheBackend.create_cache_cluster = _create_cache_cluster
ElastiCacheBackend.describe_cache_clusters = _describe_cache_clusters
ElastiCacheBackend.delete_cache_cluster = _delete_cache_cluster
ElastiCacheBackend.delete_replication_group = _delete_replication_group
# moto accepts only the ARNs of the kinds that it has.
ElastiCacheBackend.list_tags_for_resource = lambda self, arn: self.tagging_service.list_tags_for_resource(arn)
ElastiCacheResponse.delete_cache_subnet_group = _delete_cache_subnet_group
ElastiCacheResponse.create_cache_parameter_group = _create_cache_parameter_group
ElastiCacheResponse.describe_cache_parameter_groups = _describe_cache_parameter_groups
ElastiCacheResponse.modify_cache_parameter_group = _modify_cache_parameter_group
ElastiCacheResponse.describe_cache_parameters = _describe_cache_parameters
ElastiCacheResponse.delete_cache_parameter_group = _delete_cache_parameter_group
