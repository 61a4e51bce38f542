"""What a job looks up while it runs: services, Consul keys, Nomad variables, secrets, and facts of its client."""

import json
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.syntax import ParseError
from nomad_testkit.jobs.files import JobSource, inline_files
from nomad_testkit.jobs.services import provider_of, services_of

Json = Mapping[str, Any]
Kind = Literal["key", "variable", "secret"]

_ACTION = re.compile(r"\{\{.*?\}\}", re.DOTALL)
_SERVICE_CALL = re.compile(
    r"""(?<![\w.$])(service|nomadService|connect)\s(?:[^"`|}()]|\([^()]*\)(?=\s*["`](?!any|passing)))*"""
    r"""["`](?:([\w.=-]+)\.)?([\w-]+)(?:[@~|?][^"`%]*)?["`]"""
)
_SERVICE_NAME = re.compile(r"(?<![\w}-])(?:([\w-]+)\.)?([\w-]+)\.(service|connect|virtual)\.(?:[\w-]+\.)?consul\b")
_COMMENT = re.compile(r"(?m)^\s*(#|//).*")
_PLAIN_TAG = re.compile(r"[\w.${}-]+")
"""Any other tag configures a proxy, and may hold a secret."""
_DATA_CALL = re.compile(r"""(?<![\w.$])(key|nomadVar|secret)\s+(?:["`]([^"`]+)["`](?=\s*[-|)}]))?""")
_ANY_DATA_CALL = re.compile(
    r"""(?<![\w.$])(key|nomadVar|secret)(?:OrDefault\s+["`]([^"`]+)["`]|(?:Exists)?\s+["`]([^"`]+)["`](?=\s*[-|)}]))"""
)
_KIND_OF_FUNCTION: Mapping[str, Kind] = {"key": "key", "nomadVar": "variable", "secret": "secret"}
_DEPENDENCY = re.compile(r"\b(kv\.block|nomad\.var\.block|vault\.read)\(([^()@]+)(?:@[^()]*)?\)")
"""How Nomad's events name what a template waits for."""
_KIND_OF_DEPENDENCY: Mapping[str, Kind] = {"kv.block": "key", "nomad.var.block": "variable", "vault.read": "secret"}
_FIELD = {
    "variable": re.compile(r"""(?:[\s({-]|\$\w+)\.(\w+)|\bindex\s+\S+\s+"([^"]+)\""""),
    "secret": re.compile(r"""\.Data\.data\.(\w+)|\bindex\s+\S*\.Data\.data\s+"([^"]+)"|\.Data\.(?!data\b)(\w+)"""),
}
_METHODS = ("Keys", "Values", "Tuples", "Metadata", "Parent", "Key", "Value", "Address", "Port")
_NOMAD_COMMAND = re.compile(r'nomad (job|alloc)\b|"args": \["(job|alloc)"')
_NODE_FACT = re.compile(r"\$\{((?:meta|attr)\.[\w.-]+)\}")

CONSUL, MESH = "Consul", "Consul's service mesh"


class Service(NamedTuple):
    """One way to find a service. Records hold its fields."""

    name: str
    registry: str
    tag: str = ""


def looked_up_services(spec: Json) -> set[str]:
    """Name the services of other jobs that a job finds by a template, by DNS or as an upstream."""
    return {one.name for one in _lookups(spec)} - {name for name, _ in services_of(spec)}


def lookups_of(spec: Json) -> set[Service]:
    """Return the services that a job looks up under a literal name, including its own."""
    return set(map(_comparable, _lookups(spec)))


def registrations_of(spec: Json) -> set[Service]:
    """Return each way in which a lookup finds one of a job's services."""
    found = set()
    for name, service in services_of(spec):
        registries = [in_nomad(spec) if provider_of(service) == "nomad" else CONSUL]
        connect = service.get("Connect") or {}
        if connect.get("SidecarService") is not None:
            found.add(Service(f"{name}-sidecar-proxy", CONSUL))
        if connect.get("SidecarService") is not None or connect.get("Native"):
            registries.append(MESH)
        tags = ["", *filter(_PLAIN_TAG.fullmatch, service.get("Tags") or ())]
        found.update(Service(name, registry, tag) for registry in registries for tag in tags)
        linked = ((connect.get("Gateway") or {}).get("Terminating") or {}).get("Services") or ()
        found.update(Service(one["Name"], MESH) for one in linked)
    return set(map(_comparable, found))


def _lookups(spec: Json) -> Iterator[Service]:
    registries = {"service": CONSUL, "connect": MESH, "virtual": MESH, "nomadService": in_nomad(spec)}
    for task in _tasks(spec):
        settings = json.dumps([task.get(key) for key in ("Config", "Env", "Artifacts")])
        texts = [re.sub(r"\\[nt]", " ", settings)]
        for template in task.get("Templates") or ():
            texts.append(_COMMENT.sub("", template.get("EmbeddedTmpl") or ""))
            for function, tag, name in _SERVICE_CALL.findall(actions_of(template)):
                yield Service(name, registries[function], tag)
        for tag, name, kind in _SERVICE_NAME.findall(" ".join(texts)):
            if tag.startswith("_") and name.startswith("_"):  # the form of RFC 2782
                yield Service(tag[1:], registries[kind], "" if name in ("_tcp", "_udp") else name[1:])
            else:
                yield Service(name, registries[kind], tag)
    for _, service in services_of(spec):
        connect = service.get("Connect") or {}
        proxy = (connect.get("SidecarService") or {}).get("Proxy") or {}
        yield from (Service(upstream["DestinationName"], MESH) for upstream in proxy.get("Upstreams") or ())
        for listener in ((connect.get("Gateway") or {}).get("Ingress") or {}).get("Listeners") or ():
            yield from (Service(one["Name"], MESH) for one in listener.get("Services") or () if one["Name"] != "*")


def in_nomad(spec: Json) -> str:
    """Name Nomad's own registry of services for a job's namespace."""
    return f"Nomad's namespace {spec.get('Namespace') or 'default'}"


def _comparable(service: Service) -> Service:
    """Consul ignores the case of names."""
    return service._replace(name=service.name.lower()) if service.registry in (CONSUL, MESH) else service


def commanded_jobs(spec: Json, ids: Iterable[str]) -> list[str]:
    """Return those of some other jobs that a task names while it uses Nomad's command line."""
    texts = [json.dumps([task.get(key) for key in ("Config", "Env", "Templates")]) for task in _tasks(spec)]
    words = {word for text in texts if _NOMAD_COMMAND.search(text) for word in re.findall(r"[\w-]+", text)}
    return sorted(words.intersection(ids))


def restarts_with_services(group: Json) -> bool:
    """Return whether a task of a group is restarted whenever a service that its template lists moves."""
    templates = [template for task in group["Tasks"] for template in task.get("Templates") or ()]
    restarting = [one for one in templates if (one.get("ChangeMode") or "restart") == "restart" and not one.get("Once")]
    return any(re.search(r"\b(service|nomadService|connect)\s", actions_of(one)) for one in restarting)


def node_facts(spec: Json, group: Json) -> set[str]:
    """Name the attributes and meta keys of the client that a group's tasks and services get as values."""
    owners = (group, *group["Tasks"])
    values = [owner.get(key) for owner in owners for key in ("Config", "Env", "Meta", "Services")]
    return set(_NODE_FACT.findall(json.dumps([spec.get("Meta"), *values])))


@dataclass(frozen=True, slots=True)
class Datum:
    """A Consul key, a Nomad variable or a Vault secret that a template reads."""

    kind: Kind
    path: str
    namespace: str = ""
    """That of a variable."""
    fields: tuple[str, ...] = field(default=(), compare=False)
    """The items that the template seems to use."""

    def __str__(self) -> str:
        return f"the {self.kind} {self.path}"

    @property
    def remedy(self) -> str:
        """The line that provides it.

        >>> print(Datum("variable", "nomad/jobs/web", "shop", ("user", "password")).remedy)
        nomad var put -namespace=shop nomad/jobs/web user=VALUE password=VALUE
        """
        fields = self.fields or ("KEY",)
        if self.kind == "key":
            return shlex.join(["consul", "kv", "put", self.path, "VALUE"])
        if self.kind == "variable":
            items = [f"{name}=VALUE" for name in fields]
            return shlex.join(["nomad", "var", "put", f"-namespace={self.namespace}", self.path, *items])
        path, values = json.dumps(self.path), json.dumps(dict.fromkeys(fields, "VALUE"))
        return f"nomad_vault.allow({path}); nomad_vault.write({path}, **{values})"


def data_read_by(spec: Json) -> list[Datum]:
    """List what a job's templates read under a literal path, and cannot be rendered without."""
    found = []
    for actions in _all_actions(spec):
        if not re.search(r"\b(keyExists|nomadVarExists)\b", actions):  # such a template may do without
            found += [(_KIND_OF_FUNCTION[name], path) for name, path in _DATA_CALL.findall(actions) if path]
    return list(dict.fromkeys(_datum(spec, kind, path) for kind, path in found))


def data_named_by(spec: Json) -> list[Datum]:
    """List what a job's templates read under a literal path, even if they can do without it."""
    calls = [call for actions in _all_actions(spec) for call in _ANY_DATA_CALL.findall(actions)]
    found = [_datum(spec, _KIND_OF_FUNCTION[name], with_default or path) for name, with_default, path in calls]
    return list(dict.fromkeys(found))


def templates_of(source: JobSource) -> Json:
    """Return as much of a job as `data_read_by` needs, where no Nomad is at hand to parse it. Raises UsageError."""
    if (spec := source.json()) is not None:
        return spec
    try:
        jobs = Block.parse(inline_files(source), is_json=source.text.lstrip().startswith("{")).nested("job", 1)
    except ParseError:
        jobs = []
    tasks = [task for job in jobs for owner in (job, *job.nested("group", 1)) for task in owner.nested("task", 1)]
    keys = {"EmbeddedTmpl": "data", "LeftDelim": "left_delimiter", "RightDelim": "right_delimiter"}
    templates = [
        {key: str(block.value(name) or "") for key, name in keys.items()}
        for task in tasks
        for block in task.nested("template")
    ]
    for template in templates:  # only Nomad knows the value of an interpolation in a path
        template["EmbeddedTmpl"] = re.sub(r'"[^"\s]*\$\{[^"]*"', "(computed)", template["EmbeddedTmpl"])
    namespace = str(jobs[0].value("namespace") or "") if jobs else ""
    return {"Namespace": "" if "${" in namespace else namespace, "TaskGroups": [{"Tasks": [{"Templates": templates}]}]}


def data_missed_in(event: str, spec: Json) -> list[Datum]:
    """List what a task's event names as missing or denied."""
    found = [(_KIND_OF_DEPENDENCY[name], path) for name, path in _DEPENDENCY.findall(event)]
    return list(dict.fromkeys(_datum(spec, kind, path) for kind, path in found))


def _datum(spec: Json, kind: Kind, written: str) -> Datum:
    path = written.partition("@")[0].strip("/")
    if kind == "key":
        return Datum(kind, path)
    fields = _fields(spec, kind, path)
    if kind == "variable":
        return Datum(kind, path, spec.get("Namespace") or "default", fields)
    # For a version 2 store, a template may leave out the "data" after the mount.
    mount, _, rest = path.partition("/")
    return Datum(kind, f"{mount}/data/{rest.removeprefix('data/')}", fields=fields)


def _fields(spec: Json, kind: Kind, path: str) -> tuple[str, ...]:
    """Name the items that are used between a lookup of this path, or of a computed one, and the next lookup."""
    names: list[str] = []
    for actions in _all_actions(spec):
        calls = [call for call in _DATA_CALL.finditer(actions) if call[1] != "key"]
        ends = [*(call.start() for call in calls[1:]), len(actions)]
        for call, end in zip(calls, ends, strict=False):
            if _KIND_OF_FUNCTION[call[1]] == kind and (not call[2] or call[2].strip("/").startswith(path)):
                names += ("".join(groups) for groups in _FIELD[kind].findall(actions[call.end() : end]))
    return tuple(dict.fromkeys(name for name in names if name not in _METHODS))


def _tasks(spec: Json) -> Iterator[Json]:
    return (task for group in spec["TaskGroups"] for task in group["Tasks"])


def _all_actions(spec: Json) -> list[str]:
    actions: list[str] = []
    for task in _tasks(spec):
        actions += map(actions_of, task.get("Templates") or ())
        actions += (_actions_of_secret(task, block) for block in task.get("Secrets") or ())
    return actions


def _actions_of_secret(task: Json, block: Json) -> str:
    """Return the template that reads the items of a `secret` block which its task uses; empty for a plugin's."""
    name, path = block.get("Name") or "", block.get("Path") or ""
    items = re.findall(rf"\$\{{secret\.{re.escape(name)}\.([^}}]+)\}}", json.dumps(task))
    match block.get("Provider"):
        case "vault":
            function, values = "secret", ".Data.data"
        case "nomad":
            function, values = "nomadVar", "."
        case _:
            return ""
    reads = " ".join(f'{{{{ index {values} "{item}" }}}}' for item in items)
    return f'{{{{ with {function} "{path}" }}}} {reads}'


def actions_of(template: Json) -> str:
    """Return a template without its plain text and its comments, with the usual delimiters."""
    text = template.get("EmbeddedTmpl") or ""
    if (left := template.get("LeftDelim") or "{{") != "{{":
        text = text.replace("{{", "").replace("}}", "")
        text = text.replace(left, "{{").replace(template.get("RightDelim") or "}}", "}}")
    return " ".join(action for action in _ACTION.findall(text) if not re.match(r"\{\{-?\s*/\*", action))
