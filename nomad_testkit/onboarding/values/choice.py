"""Choose a value for each required variable, by what it flows into, its type and its validations."""

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import islice, product
from typing import Any

from nomad_testkit.hcl.evaluation import INVALID, UnknownError
from nomad_testkit.hcl.variables import Declaration
from nomad_testkit.onboarding.repository.environments import environment_of
from nomad_testkit.onboarding.repository.reading import this_architecture
from nomad_testkit.onboarding.values import blocks
from nomad_testkit.onboarding.values.meanings import LISTS, TAGS, Meaning, meaning_of, rule_by_sink, takes_any_text
from nomad_testkit.onboarding.values.shapes import Shape
from nomad_testkit.onboarding.values.validations import Validations
from nomad_testkit.provision.terraform.account.resources import TO_FILL_IN
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.config.flows import CONDITION, KEY, Flow, Share, flows_in
from nomad_testkit.provision.terraform.config.host_groups import BOUNDS, host_groups, number_in, with_role
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.config.origins import ANY, Path
from nomad_testkit.provision.terraform.config.roles import OTHER, SERVERS
from nomad_testkit.provision.terraform.config.server_counts import count_names, server_counts
from nomad_testkit.redaction import is_secret_name
from nomad_testkit.settings import Settings

_NAME = "nightly"
_MOST_TRIED = 5000
_ZONES = 3
_PORTS = {"ssh": 22, "https": 443, "rpc": 4647, "serf": 4648, "consul": 8500, "vault": 8200, "nomad": 4646, "http": 80}
_AGENT_PORTS = (4646, 4647, 4648, 22, 8300, 8301, 8500)
_LOGINS = {"ubuntu|099720109477": "ubuntu", "debian|136693071363": "admin", "amzn|al2023|rhel": "ec2-user"}
_FIRST = (Meaning.VPC_BLOCK, Meaning.SUBNET_BLOCK, Meaning.SIZE)
_LAST = (Meaning.SERVER_COUNT, Meaning.ALLOWED_BLOCK)
"""Some values depend on others."""


@dataclass(frozen=True)
class Variable:
    """One that has no value, with what was chosen for it."""

    declared: Declaration
    checks: Validations
    value: Any = field(repr=False)
    """With TO_FILL_IN for each part that only the user knows; None if no such placeholder would pass a plan."""
    is_decided: bool
    place: str
    """An argument that it reaches."""

    @property
    def name(self) -> str:
        """Its name."""
        return self.declared.name


@dataclass
class Chooser:
    """Chooses the values for one configuration or template; each choice knows the earlier ones."""

    root: Module
    known: dict[str, Any] = field(repr=False)
    """The values of the other variables, without secrets."""
    settings: Settings
    scripts: Mapping[Any, str] = field(default_factory=dict, repr=False)
    architecture: str = ""
    """That of the AMI, as EC2 names it; empty if it is not known."""
    flows: list[Flow] = field(init=False, repr=False)
    _turns: Counter[object] = field(default_factory=Counter)
    """How many values each sink has got; the next one has to differ."""
    _subnets: list[str] = field(default_factory=list)
    _allowing: dict[object, int] = field(default_factory=dict)

    def choose(self, variables: Sequence[Declaration], examples: Mapping[str, Any]) -> list[Variable]:
        """Return a choice for each variable, in their order. `examples` are the team's own suggestions."""
        self.flows = flows_in(self.root, LISTS)
        choices = {}
        for one in sorted(variables, key=self._rank):
            choices[one.name] = choice = self._choice(one, examples.get(one.name))
            if choice.is_decided:
                self.known[one.name] = choice.value
        return [choices[one.name] for one in variables]

    @property
    def _scope(self) -> Scope:
        return Scope(self.root, Inputs(self.known, {}))

    def _rank(self, declared: Declaration) -> tuple[int, bool, bool]:
        flows = [flow for flow in self.flows if flow.trace.variable == declared.name]
        meaning = self._meaning(flows, declared.name)
        order = [*_FIRST, None, *_LAST]
        is_validated = "validation" in declared.body
        # A condition that names another variable can be computed only after that one.
        refers = set(re.findall(r"\bvar\.([\w-]+)", str(declared.body.get("validation")))) - {declared.name}
        # The key of a map may be another variable.
        is_collection = any(flow.trace.path for flow in flows)
        step = order.index(meaning if meaning in (*_FIRST, *_LAST) else None)
        return step, is_collection, bool(refers) or not is_validated

    def _meaning(self, flows: Sequence[Flow], name: str) -> Meaning | Sequence[object] | None:
        counts = count_names(self.scripts.values())
        return meaning_of(flows, name, counts, embedded=self.settings.target == "embedded")

    def _choice(self, declared: Declaration, example: Any) -> Variable:
        flows = [flow for flow in self.flows if flow.trace.variable == declared.name]
        part = _Part(declared.name, Shape.of(declared.type), flows, Validations(declared, self._scope))
        strict = next((flow for flow in flows if not takes_any_text(flow)), None)
        place = (strict or flows[0]).place if flows else ""
        rule = rule_by_sink(flows)
        is_secret = declared.sensitive or is_secret_name(declared.name)
        if is_secret and not rule and part.shape.as_used([flow.trace.path for flow in flows]).kind in ("any", "string"):
            return Variable(declared, part.checks, TO_FILL_IN, False, place)
        # An example's sizes and addresses are those of production, or of nobody.
        if example is not None and not rule and not _is_a_placeholder(example) and part.checks.accept(example):
            return Variable(declared, part.checks, example, True, place)
        options = self._options(replace(part, is_secret=is_secret))
        for value in options[:_MOST_TRIED]:
            if TO_FILL_IN not in str(value) and part.checks.accept(value):
                return Variable(declared, part.checks, value, True, place)
        can_be_planned = not strict and part.checks.accept(options[0])
        return Variable(declared, part.checks, options[0] if can_be_planned else None, False, place)

    def _options(self, part: _Part) -> list[Any]:
        """List the values to try for a part of a variable, the best one first."""
        shape = part.shape.as_used([flow.trace.path[part.depth :] for flow in part.flows])
        if part.shape.kind == "any" and shape.kind == "list" and self._is_a_map(part):
            shape = replace(shape, kind="map")
        elif (
            shape.kind == "any" and not part.depth and self._in_templates(r"(%\{~? *for [\w, ]+ in |join\(\S+ )", part)
        ):
            shape = Shape("list", {ANY: Shape()})
        if shape.kind in ("object", "tuple"):
            options = {key: self._options(part.inner(key, inner)) for key, inner in shape.parts.items()}
            values = _combinations(list(options.values()))
            return [dict(zip(options, one, strict=True)) if shape.kind == "object" else list(one) for one in values]
        if shape.kind in ("list", "map"):
            return self._collections(replace(part, shape=shape))
        if shape.kind == "any" and part.flows and all(map(_is_all_tags, part.flows)):
            return [{}]
        return self._primitives(part)

    def _is_a_map(self, part: _Part) -> bool:
        repeats = (str(flow.block.body.get("for_each")) for flow in part.flows if flow.sink.endswith("for_each"))
        return not part.depth and (bool(self._keys(part)) or any(re.fullmatch(r"\$\{[\w.]+\}", one) for one in repeats))

    def _collections(self, part: _Part) -> list[Any]:
        item = part.inner(ANY, part.shape.parts[ANY])
        steps = [flow.trace.path[part.depth :] for flow in part.flows]
        if part.shape.kind == "list":
            return self._lists(part, item, self._length(item))
        if keys := [path[0] for path in steps if path and path[0] not in (ANY, KEY)]:
            return self._options(replace(part, shape=Shape("object", dict.fromkeys(keys, item.shape))))
        names, length = self._keys(part) or [_NAME, *(f"{_NAME}{one}" for one in range(2, 9))], self._length(item)
        of_keys = [flow for flow, path in zip(part.flows, steps, strict=True) if path == (KEY,)]
        if self._meaning(of_keys, "") is Meaning.ZONE:
            names, length = [self.settings.region + letter for letter in "abc"], _ZONES
        lists = self._lists(part, item, length)
        maps = [dict(zip(names, one, strict=False)) for one in lists]
        # A validation may require keys, such as those of tags.
        required = [one for one in part.checks.suggestions([]) if isinstance(one, str)]
        return [*maps, *(dict.fromkeys(required, one[0]) for one in lists[:2] if one and required)]

    def _length(self, item: _Part) -> int:
        """Return how many items a collection needs: one for each zone, or for each port of Nomad."""
        meanings = [self._meaning([flow], "") for flow in item.flows] + [self._meaning(item.flows, item.name)]
        ports = [flow for flow in item.flows if flow.sink.endswith((".from_port", ".to_port"))]
        if len({flow.sink for flow in ports}) > len({flow.trace.path for flow in ports}):
            return len(_AGENT_PORTS)
        return _ZONES if Meaning.ZONE in meanings or Meaning.SUBNET_BLOCK in meanings else 1

    def _lists(self, part: _Part, item: _Part, length: int) -> list[list[Any]]:
        """List the items to try for a list or map."""
        meaning = self._meaning(item.flows, item.name)
        is_text = item.shape.as_used([flow.trace.path[item.depth :] for flow in item.flows]).kind in ("any", "string")
        if is_text and meaning is Meaning.ALLOWED_BLOCK:
            allowed = self._allowed(part)
            narrow = [str(blocks.network_of(self._scope)), str(blocks.THIS_MACHINE)]
            return [allowed, narrow, allowed[:1], narrow[:1]]
        items = [self._options(replace(item, index=index)) for index in range(length)]
        lists = [list(one) for one in _combinations(items)]
        if part.checks.source:  # it may limit the length
            longer = [*lists[0], *(self._options(replace(item, index=index))[0] for index in range(length, _ZONES))]
            lists += [longer[:count] for count in (3, 2, 1)]
        is_for_tags = all(TAGS.search(flow.sink) or flow.sink.endswith("for_each") for flow in part.flows)
        is_an_addition = any(_is_added_group(flow) for flow in part.flows)
        if (
            (is_for_tags and is_text and not _repeats_hosts(part.flows))
            or is_an_addition
            or meaning is Meaning.NO_ITEMS
        ):
            return [[], *lists]
        return [*lists, []] if TO_FILL_IN not in str(lists[0]) or _is_optional(part.flows) else lists

    def _keys(self, part: _Part) -> list[str]:
        """Return the keys by which the configuration reads a variable's map, such as the region."""
        text = str([block.body for block in self.root.blocks])
        keys = []
        for source in re.findall(rf"(?:\bvar\.{part.name}\[|lookup\(var\.{part.name}, *)([\w.]+)", text):
            with suppress(UnknownError):
                keys.append(str(self._scope.value(f"${{{source}}}")))
        return [key for key in dict.fromkeys(keys) if not key.isdigit()]

    def _primitives(self, part: _Part) -> list[Any]:
        kind = part.shape.kind
        if part.is_secret and kind in ("any", "string") and not rule_by_sink(part.flows):
            return [TO_FILL_IN]
        meaning = self._meaning(part.flows, part.name)
        if kind == "bool" or (kind == "any" and self._is_a_switch(part)):
            return [True, False] if meaning == [True] or self._starts_hosts(part) else [False, True]
        usual = self._lookup_keys(part) or self._values(meaning, part)
        options = [*usual, *part.checks.suggestions(usual or [_NAME])]
        if kind == "number":
            return [one for one in options if isinstance(one, int | float)] + [1]
        # A set for `for_each` has only texts.
        is_key = any(flow.sink.endswith(".for_each") and len(flow.trace.path) == part.depth > 0 for flow in part.flows)
        if kind == "string" or isinstance(next(iter(usual), ""), str) or (is_key and part.is_in_a_list):
            is_number = isinstance(next(iter(usual), None), int)
            options = [str(one).lower() if isinstance(one, bool) else one for one in options]
            options = [str(one) for one in options if isinstance(one, str) or is_number]
        if not usual:
            # A condition that lists the values tells more than the flows do.
            is_listed = not part.checks.accept(TO_FILL_IN) and not re.search("regex|swith", part.checks.source)
            return [TO_FILL_IN, *(one for one in options if is_listed and f'"{one}"' in part.checks.source)]
        return options

    def _values(self, meaning: Meaning | Sequence[object] | None, part: _Part) -> list[Any]:
        if not isinstance(meaning, Meaning):
            return list(meaning or ())
        scope, settings = self._scope, self.settings
        match meaning:
            case Meaning.VPC_BLOCK:
                return list(blocks.vpc_blocks(scope))
            case Meaning.SUBNET_BLOCK:
                free = list(blocks.subnet_blocks(scope, self._subnets))
                self._subnets += free[:1]
                return free[:1]
            case Meaning.ALLOWED_BLOCK:
                return [self._allowed(part)[0], str(blocks.network_of(scope))]
            case Meaning.ALLOWED_ADDRESS:
                return [str(blocks.THIS_MACHINE[1 + 4 * self._turn(meaning)])]
            case Meaning.OTHER_BLOCK:
                return [f"192.168.{self._turn(meaning)}.0/24"]
            case Meaning.SIZE:
                return self._sizes(part)
            case Meaning.SERVER_COUNT:
                sizes = [group.size for group in with_role(host_groups(scope), SERVERS)]
                return [sum(filter(None, sizes)) or settings.servers or 1]
            case Meaning.INSTANCE_TYPE:
                if (self.architecture or this_architecture()) == "arm64":
                    return ["t4g.small", "t4g.medium", "m6g.large"]
                return ["t3.small", "t3.medium", "m5.large"]
            case Meaning.ZONE:
                turn = part.index if part.depth else self._turn(meaning)
                return [settings.region + "abc"[turn % _ZONES]]
            case Meaning.REGION:
                return [settings.region]
            case Meaning.PORT:
                return self._ports(part)
            case Meaning.NOMAD_VERSION | Meaning.CONSUL_VERSION:
                return [settings.nomad_version if meaning is Meaning.NOMAD_VERSION else settings.consul_version]
            case Meaning.LOGIN:
                text = str([block.body for block in self.root.blocks]).lower()
                return [user for pattern, user in _LOGINS.items() if re.search(pattern, text)][:1]
            case Meaning.NAME | Meaning.DOMAIN:
                name = self._name(part)
                return [name, "dev"] if meaning is Meaning.NAME else [f"{name}.example.com"]
        return []

    def _name(self, part: _Part) -> str:
        """Return a name that no other resource of the same type gets."""
        sinks = {flow.sink for flow in part.flows if flow.trace.share is Share.WHOLE and not TAGS.search(flow.sink)}
        turn = max((self._turn(sink) for sink in sorted(sinks)), default=part.index)
        return f"{_NAME}{turn + 1}" if turn else _NAME

    def _allowed(self, part: _Part) -> list[str]:
        """Return the blocks for a rule; the items of one collection are different rules, and get the same."""
        origin = frozenset((flow.trace.variable, flow.trace.path) for flow in part.flows)
        return blocks.allowed_blocks(self._scope, self._allowing.setdefault(origin, len(self._allowing)))

    def _turn(self, what: object) -> int:
        self._turns[what] += 1
        return self._turns[what] - 1

    def _ports(self, part: _Part) -> list[int]:
        arguments = {flow.sink.rpartition(".")[2] for flow in part.flows}
        if arguments in ({"from_port"}, {"to_port"}):  # the rule may be the one that the agents need
            return [1] if arguments == {"from_port"} else [65535]
        named = [port for word, port in _PORTS.items() if word in part.name.lower()]
        if not named and part.depth:
            named = [_AGENT_PORTS[part.index % len(_AGENT_PORTS)]]
        # Two rules or listeners of a block must not get one port.
        places = frozenset(flow.block.address for flow in part.flows)
        return [port for port in named[:1] if not self._turn((places, port))] or [8080 + self._turn(Meaning.PORT)]

    def _sizes(self, part: _Part) -> list[int]:
        """Return one host, unless the other sizes of its group, or the servers' scripts, need more."""
        least, most = [1], list[int]()
        scopes = {scope.module: scope for scope in self._scope.scopes()}
        servers = [group.sized.block.address for group in with_role(host_groups(self._scope), SERVERS)]
        for flow in (one for one in part.flows if one.module in scopes):
            argument = flow.sink.rpartition(".")[2]
            if argument == "count" and flow.block.labels[0] == "aws_subnet":
                least.append(2)  # for a load balancer
            if flow.block.address in servers and "client" not in str(flow.trace.names):
                least += [int(one.text) for one in server_counts(self.scripts) if one.text.isdigit()][:1]
            for other in BOUNDS if argument in BOUNDS else ():
                if (size := number_in(scopes[flow.module], flow.block.body.get(other))) is not None:
                    is_below = BOUNDS.index(other) < BOUNDS.index(argument)
                    (least if is_below else most).append(size)
        size = min([max(least), *most])
        return [size, *range(size + 1, 10)]

    def _lookup_keys(self, part: _Part) -> list[str]:
        """Return the keys of the maps in which a value is looked up, those of small environments first."""
        scopes = {scope.module: scope for scope in self._scope.scopes()}
        found = []
        for flow in part.flows:
            if flow.sink == "[]" and flow.trace.share is Share.WHOLE and flow.module in scopes:
                with suppress(UnknownError, *INVALID):
                    if isinstance(items := _Keys.of(scopes[flow.module]).compute(flow.collection), dict):
                        found.append(list(items))
        common = [key for key in (found[0] if found else ()) if all(key in keys for keys in found)]
        return sorted(common, key=lambda key: (key != self.settings.region, environment_of([key])))

    def _is_a_switch(self, part: _Part) -> bool:
        """Return whether a value without a type is a condition, in the configuration or in a template."""
        return any(flow.sink == CONDITION for flow in part.flows) or self._in_templates(r"%\{~? *if +!?", part)

    def _in_templates(self, before: str, part: _Part) -> bool:
        """Return whether a script's directive ends with the name under which it gets a value."""
        names = {name for flow in part.flows if flow.sink.endswith("user_data") for name in flow.trace.names}
        text = "\n".join(self.scripts.values())
        return any(re.search(rf"{before}{re.escape(name)} *~?[}})]", text) for name in names)

    def _starts_hosts(self, part: _Part) -> bool:
        """Return whether the cluster has servers or clients only if a variable is true."""

        def roles(value: bool) -> set[str]:
            scope = Scope(self.root, Inputs({**self.known, part.name: value}, {}))
            return {group.role for group in host_groups(scope) if group.size != 0} - {OTHER}

        return not part.depth and roles(True) > roles(False)


@dataclass(frozen=True)
class _Part:
    """A variable, or an item or attribute at any depth in it."""

    name: str
    shape: Shape
    flows: Sequence[Flow]
    checks: Validations
    depth: int = 0
    index: int = 0
    """Of the item of a list that it is, or is in."""
    is_secret: bool = False
    is_in_a_list: bool = False

    def inner(self, key: str, shape: Shape) -> _Part:
        # The items of a set are its keys too.
        steps = (key, KEY) if self.shape.kind == "list" else (key,)
        flows = [flow for flow in self.flows if any(_leads_to(flow.trace.path[self.depth :], one) for one in steps)]
        name = self.name if key == ANY or key.isdigit() else key
        is_secret = self.is_secret or is_secret_name(name)
        return _Part(name, shape, flows, self.checks, self.depth + 1, self.index, is_secret, self.shape.kind == "list")


@dataclass(frozen=True)
class _Keys(Scope):
    """Computes the keys of a map whose values only the cloud knows."""

    @classmethod
    def of(cls, scope: Scope) -> _Keys:
        return cls(scope.module, scope.inputs, scope.call)

    def value(self, value: Any) -> Any:
        try:
            return super().value(value)
        except UnknownError:
            if not isinstance(value, dict):
                raise
            return super().value(dict.fromkeys(value))


def _leads_to(path: Path, key: str) -> bool:
    return not path or (path[0] != KEY and ANY in (path[0], key)) or path[0] == key


def _is_all_tags(flow: Flow) -> bool:
    """Return whether a value is a map of tags, and not the value of one."""
    names = set(flow.trace.names) - {flow.trace.variable}
    return flow.sink.endswith("tags") and not flow.trace.share and all(name.endswith("tags") for name in names)


def _is_optional(flows: Collection[Flow]) -> bool:
    """Return whether a collection repeats blocks without which the cluster works, so that it may be empty."""
    return any(flow.sink.endswith((".for_each", ".count")) for flow in flows) and not _repeats_hosts(flows)


def _repeats_hosts(flows: Collection[Flow]) -> bool:
    repeated = [flow.block.address for flow in flows if flow.sink.endswith((".for_each", ".count"))]
    return any(re.search("instance|autoscaling|launch|subnet|module", address) for address in repeated)


def _is_added_group(flow: Flow) -> bool:
    """Return whether a list has further security groups, besides those of the configuration."""
    argument = flow.sink.rpartition(".")[2]
    return "security_group" in argument and "concat(" in str(flow.block.body.get(argument))


def _is_a_placeholder(value: Any) -> bool:
    return bool(re.search(r"(?i)<.*>|x{3,}|your|change.?me|replace|todo|^$", str(value)))


def _combinations(options: Sequence[Sequence[Any]]) -> Iterator[tuple[Any, ...]]:
    """Yield the first of each, then each with one other option, and then all."""
    first = tuple(one[0] for one in options)
    yield first
    for number, others in enumerate(options):
        yield from ((*first[:number], other, *first[number + 1 :]) for other in others[1:50])
    yield from islice(product(*options), _MOST_TRIED)
