"""Check a job in JSON against the types of Nomad's API. Unlike one in HCL, it is read before Nomad has seen it."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

DEEPEST = 100
"""The most levels of lists and objects. A job has about ten; Nomad accepts thousands, and then cannot return it."""

_NAMES = {str: "a string", int: "an integer", float: "a decimal number", bool: "true or false", list: "a list"}


@dataclass(frozen=True, slots=True)
class _Map:
    """An object with any keys."""

    of: Any


@dataclass(frozen=True, slots=True)
class _With:
    """An object that has to have some of its fields."""

    fields: dict[str, Any]
    required: str


def _fields(strings: str = "", integers: str = "", switches: str = "", /, **others: Any) -> dict[str, Any]:
    """Return the types of an object's fields. A list of one type stands for a list; durations are integers."""
    plain = ((strings, str), (integers, int), (switches, bool))
    return {name: kind for names, kind in plain for name in names.split()} | others


_TEXTS = _Map(str)
_RULE = _fields("LTarget RTarget Operand", "Weight")
_RULES = {"Constraints": [_RULE], "Affinities": [_RULE]}
_SPREAD = _fields("Attribute", "Weight", SpreadTarget=[_fields("Value", "Percent")])
_MIGRATE = _fields("HealthCheck", "MaxParallel MinHealthyTime HealthyDeadline")
_UPDATE = _MIGRATE | _fields("", "Stagger ProgressDeadline Canary", "AutoRevert AutoPromote")
_RESTART = _fields("Mode", "Interval Attempts Delay", "RenderTemplates")
_RESCHEDULE = _fields("DelayFunction", "Attempts Interval Delay MaxDelay", "Unlimited")
_SCALING = _fields("Type", "Min Max", "Enabled", Policy=dict)
_CONSUL = _fields("Namespace Cluster Partition")
_IDENTITY = _fields("Name ChangeMode ChangeSignal Filepath ServiceName", "TTL", "Env File", Audience=[str])
_PORT = _fields("Label HostNetwork", "Value To", "IgnoreCollision")
_NETWORK = _fields(
    "Mode Device CIDR IP Hostname",
    "MBits",
    DNS=_fields(Servers=[str], Searches=[str], Options=[str]),
    ReservedPorts=[_With(_PORT, "Value")],
    DynamicPorts=[_PORT],
    CNI=_fields(Args=_TEXTS),
)
_RESOURCES = _fields(
    "",
    "CPU Cores MemoryMB MemoryMaxMB DiskMB SecretsMB",
    Networks=[_NETWORK],
    Devices=[_fields("Name", "Count", **_RULES)],
    NUMA=_fields("Affinity", Devices=[str]),
)
_CHECK_RESTART = _fields("", "Limit Grace", "IgnoreWarnings")
_CHECK = _fields(
    "Name Type Command Path Protocol PortLabel AddressMode InitialStatus TLSServerName Method GRPCService TaskName "
    "Body OnUpdate Notes",
    "Interval Timeout SuccessBeforePassing FailuresBeforeCritical FailuresBeforeWarning",
    "Expose TLSSkipVerify GRPCUseTLS",
    Args=[str],
    Header=_Map([str]),
    CheckRestart=_CHECK_RESTART,
)
_PROCESS = _fields(
    "Name Driver User KillSignal",
    "KillTimeout ShutdownDelay",
    Config=dict,
    Env=_TEXTS,
    Meta=_TEXTS,
    Resources=_RESOURCES,
    LogConfig=_fields("", "MaxFiles MaxFileSizeMB", "Enabled Disabled"),
    VolumeMounts=[_fields("Volume Destination PropagationMode SELinuxLabel", "", "ReadOnly")],
    Identities=[_IDENTITY],
)
_PROXY = _fields(
    "LocalServiceAddress",
    "LocalServicePort",
    Upstreams=[_fields("DestinationName DestinationNamespace Datacenter LocalBindAddress", "LocalBindPort")],
    TransparentProxy=dict,
    Config=dict,
)
_SERVICE = _fields(
    "Name PortLabel AddressMode Address TaskName OnUpdate Provider Cluster Kind",
    "",
    "EnableTagOverride",
    Tags=[str],
    CanaryTags=[str],
    Meta=_TEXTS,
    CanaryMeta=_TEXTS,
    TaggedAddresses=_TEXTS,
    Checks=[_CHECK],
    CheckRestart=_CHECK_RESTART,
    Identity=_IDENTITY,
    Weights=_fields("", "Passing Warning"),
    Connect=_fields(
        "", "", "Native", Gateway=dict, SidecarService=_fields("Port", Tags=[str], Proxy=_PROXY), SidecarTask=_PROCESS
    ),
)
_TEMPLATE = _fields(
    "SourcePath DestPath EmbeddedTmpl ChangeMode ChangeSignal Perms LeftDelim RightDelim",
    "Splay Uid Gid",
    "Once Envvars ErrMissingKey",
    ChangeScript=_fields("Command", "Timeout", "FailOnError", Args=[str]),
    Wait=_fields("", "Min Max"),
)
_ARTIFACT = _fields(
    "GetterSource GetterMode RelativeDest", "", "GetterInsecure Chown", GetterOptions=_TEXTS, GetterHeaders=_TEXTS
)
_TASK = _fields(
    "Kind",
    "",
    "Leader",
    Lifecycle=_fields("Hook", "", "Sidecar"),
    Services=[_SERVICE],
    RestartPolicy=_RESTART,
    Artifacts=[_ARTIFACT],
    Vault=_fields("Role Namespace Cluster ChangeMode ChangeSignal", "", "Env DisableFile", Policies=[str]),
    Consul=_CONSUL,
    Templates=[_TEMPLATE],
    DispatchPayload=_fields("File"),
    CSIPluginConfig=_fields("ID Type MountDir StagePublishBaseDir", "HealthTimeout"),
    ScalingPolicies=[_SCALING],
    Secrets=[_fields("Name Provider Path", Config=dict, Env=_TEXTS)],
    Identity=_IDENTITY,
    Actions=[_fields("Name Command", Args=[str])],
    Schedule=dict,
    **_PROCESS,
    **_RULES,
)
_VOLUME = _fields("Name Type Source AccessMode AttachmentMode", "", "ReadOnly Sticky PerAlloc")
_GROUP = _fields(
    "Name",
    "Count ShutdownDelay MaxRunDuration StopAfterClientDisconnect MaxClientDisconnect",
    Tasks=[_With(_TASK, "Name Driver")],
    Spreads=[_SPREAD],
    Volumes=_Map(_With(_VOLUME, "Source")),
    RestartPolicy=_RESTART,
    Disconnect=_fields("Reconcile", "LostAfter StopOnClientAfter", "Replace"),
    ReschedulePolicy=_RESCHEDULE,
    EphemeralDisk=_fields("", "SizeMB", "Sticky Migrate"),
    Update=_UPDATE,
    Migrate=_MIGRATE,
    Networks=[_NETWORK],
    Meta=_TEXTS,
    Services=[_SERVICE],
    Scaling=_SCALING,
    Consul=_CONSUL,
    **_RULES,
)
_JOB = _fields(
    "Region Namespace ID Name Type NodePool ConsulNamespace VaultNamespace",
    "Priority",
    "AllAtOnce",
    Datacenters=[str],
    TaskGroups=[_GROUP],
    Update=_UPDATE,
    Multiregion=_fields(Regions=[_fields("Name NodePool", "Count", Datacenters=[str])]),
    Spreads=[_SPREAD],
    Periodic=_fields("Spec SpecType TimeZone", "", "Enabled ProhibitOverlap", Specs=[str]),
    ParameterizedJob=_fields("Payload", MetaRequired=[str], MetaOptional=[str]),
    Reschedule=_RESCHEDULE,
    Migrate=_MIGRATE,
    Meta=_TEXTS,
    UI=dict,
    **_RULES,
)


def typed_job(job: Mapping[str, Any]) -> dict[str, Any]:
    """Return a job with its fields in Nomad's spelling, since Nomad ignores their case. Unknown fields stay.

    Raise TypeError with the field's path, and without its value, which may be secret.

    >>> typed_job({"id": "web", "TaskGroups": [{"count": 2}]})
    {'ID': 'web', 'TaskGroups': [{'Count': 2}]}
    """
    typed: dict[str, Any] = _typed(job, _JOB, "")
    return typed


def is_too_deep(document: dict[str, Any]) -> bool:
    """Return whether lists and objects are nested beyond DEEPEST."""
    level: list[Any] = [document]
    for _ in range(DEEPEST):
        items = (item for value in level for item in (value.values() if isinstance(value, dict) else value))
        level = [item for item in items if isinstance(item, dict | list)]
    return bool(level)


def _typed(value: Any, kind: Any, path: str) -> Any:
    if isinstance(kind, _With):
        fields = _typed(value, kind.fields, path)
        if missing := [name for name in kind.required.split() if fields.get(name) in (None, "")]:
            raise TypeError(f'expected "{missing[0]}" in "{path}", found none')
        return fields
    expected: Any = kind if isinstance(kind, type) else type(kind)
    if expected is _Map:
        expected = dict
    if type(value) != expected:  # noqa: E721 - a bool is no integer
        found = "null" if value is None else _name(type(value))
        raise TypeError(f'expected {_name(expected)} at "{path}", found {found}')
    if isinstance(kind, list):
        return [_typed(item, kind[0], f"{path}[{number}]") for number, item in enumerate(value)]
    if isinstance(kind, _Map):
        blank = "" if kind.of is str else None  # Nomad reads null as an empty string
        return {key: _typed(blank if item is None else item, kind.of, f"{path}.{key}") for key, item in value.items()}
    if not isinstance(kind, dict):
        return value
    spelling = {name.lower(): name for name in kind}
    fields = {spelling.get(key.lower(), key): item for key, item in value.items()}
    for name, item in fields.items():
        if name in kind and item is not None:
            fields[name] = _typed(item, kind[name], f"{path}.{name}" if path else name)
    return fields


def _name(kind: type) -> str:
    return _NAMES.get(kind, "an object")
