"""Find what a configuration expects in its account: its data sources, and the names that it gives to AWS as text.

An embedded EC2 starts empty, so each has to come from the set-up configuration, or from an earlier stage of the apply.
"""

import json
import logging
import re
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from typing import Any

from nomad_testkit.downloads.source_images.mapping import is_mapped
from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.hcl.syntax import expression
from nomad_testkit.provision.terraform.account import remote_states
from nomad_testkit.provision.terraform.account.first_stage import covers
from nomad_testkit.provision.terraform.account.lower_roots import lower_roots
from nomad_testkit.provision.terraform.account.resources import KINDS, TO_FILL_IN, Wanted, Writer
from nomad_testkit.provision.terraform.account.zones import is_zone_id
from nomad_testkit.provision.terraform.config.evaluation import ComputedError, Inputs, Instance, Scope
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.config.origins import ANY, Origin, origins
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.messages import Failure
from nomad_testkit.provision.terraform.planned import without_indices
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings

logger = logging.getLogger(__name__)

_NOT_MISSING = re.compile(
    r"multiple|too many|more than one|NotImplemented|does not offer|InternalError|condition", re.IGNORECASE
)
"""In the error of a lookup that another resource would not repair."""
_NOT_FOUND = re.compile("NotFound|NoSuch|does not exist|Invalid IAM Instance Profile")
_IN_ERROR = re.compile(r"reading [^:]*\(([^()|]+)[^()]*\):")
"""The name that a lookup has asked for, in most errors of the AWS provider."""
_ACCOUNT = "123456789012"
_PLURALS = ("aws_subnets", "aws_subnet_ids", "aws_security_groups", "aws_vpcs")
"""These find nothing without an error, and what uses them fails."""
_TYPES = {
    **dict.fromkeys(("aws_subnets", "aws_subnet_ids"), "aws_subnet"),
    "aws_security_groups": "aws_security_group",
    "aws_vpcs": "aws_vpc",
    "aws_secretsmanager_secret_version": "aws_secretsmanager_secret",
    "aws_s3_bucket_object": "aws_s3_object",
    "aws_alb_target_group": "aws_lb_target_group",
    "terraform_remote_state": "aws_s3_object",
}
"""The data sources that look up a resource of another type."""
_ARGUMENTS = {
    "domain": "domain_name",
    "secret_id": "name",
    "group_name": "name",
    "user_name": "name",
    "cidr": "cidr_block",
}
"""The arguments and filters of data sources that have another name in the resource."""
_SWITCHES = ("private_zone", "default", "default_for_az", "map_public_ip_on_launch")
_IDS = ("id", "arn", "zone_id", "key_id", "key_pair_id", "file_system_id")
_NO_CRITERIA = ("count", "for_each", "provider", "depends_on", "lifecycle", "filter", "dynamic", "timeouts", "region")
_OF_AWS = re.compile(r"/aws/(service|reference)/|alias/aws/|arn:aws:iam::aws:")
_MANAGED_POLICY = re.compile(r"Amazon|AWS|CloudWatch|AutoScaling|\w+Access$|SecurityAudit")
_NO_RESOURCE = re.compile("aws_(ami|arn|iam_policy_document|ec2_instance_type|region|availability_zone|caller_id)")
_HOSTS = "aws_(instance|spot_instance_request|launch_configuration|launch_template)"
_NAMES = (
    (_HOSTS, "key_name", "aws_key_pair"),
    (_HOSTS, "iam_instance_profile", "aws_iam_instance_profile"),
    ("aws_iam_(instance_profile|role_policy|role_policy_attachment)", "role", "aws_iam_role"),
    ("aws_iam_role_policy_attachment", "policy_arn", "aws_iam_policy"),
    (r"aws_s3_(object|bucket_\w+)", "bucket", "aws_s3_bucket"),
    ("aws_route53_record", "zone_id", "aws_route53_zone"),
    ("aws_a?lb_listener(_certificate)?", "certificate_arn", "aws_acm_certificate"),
    (f"{_HOSTS}|aws_[ae]?lb", "vpc_security_group_ids", "aws_security_group"),
    (f"{_HOSTS}|aws_[ae]?lb", "security_groups", "aws_security_group"),
    ("aws_security_group_rule", "security_group_id", "aws_security_group"),
    ("aws_security_group_rule", "source_security_group_id", "aws_security_group"),
)
"""The arguments of resources that name an existing one: the types that have it, the argument, and what it names."""
_UNIQUE = {"nomad_testkit_run", "cluster_name", "nomad_cluster_name", "consul_cluster_name", "cluster_tag_value"}


@dataclass(frozen=True, slots=True)
class MissingLookup:
    """A lookup that fails on the embedded target, and its remedy."""

    address: str
    """Of the data source or resource."""
    what: str
    """Such as ``aws_route53_zone "corp.example"``."""
    resources: str = ""
    """The blocks for the set-up configuration; empty if an earlier lookup of the list has them."""
    apply_first: str = ""
    """The resource of the same configuration that creates it."""
    note: str = ""


def missing_lookups(
    example: TerraformExample, settings: Settings, *, root: Module | None = None, failed: Sequence[Failure] = ()
) -> list[MissingLookup]:
    """List the lookups that fail on the embedded target in spite of the settings `setup` and `apply_first`.

    It runs nothing, and leaves out those that it cannot judge, unless they are known to have `failed`.
    `root` has the modules that `init` has installed; by default only local ones are read.
    """
    values = Values(example, root or Module.read(example.folder, workspace=settings.workspace), settings, embedded=True)
    search = _Search(values, failed)
    return list(dict.fromkeys(search.missing()))


def advice(lookups: Sequence[MissingLookup], settings: Settings) -> str:
    """Say what to do about these lookups, with the lines to paste; empty if there are none."""
    parts = []
    if absent := [one for one in lookups if not one.apply_first]:
        place = f"a *.tf file in {settings.setup}, the directory of nomad_setup"
        if settings.setup is None:
            place = "a new directory, as setup/main.tf, and set nomad_setup = setup (--nomad-setup setup)"
        parts.append(f"The embedded EC2 starts empty, and the configuration expects these to exist:{_listed(absent)}")
        if text := "\n\n".join(one.resources for one in absent if one.resources):
            parts.append(f"Put this into {place}. It is applied first, and never on AWS:\n")
            parts.append(textwrap.indent(text, "    ") + "\n")
        else:
            parts.append(f"What can be created first goes into {place}.")
    if own := [one for one in lookups if one.apply_first]:
        addresses = dict.fromkeys([*settings.apply_first, *(one.apply_first for one in own)])
        parts.append(f"The configuration looks these up before it has created them:{_listed(own)}")
        parts.append("Apply them first, with this setting (or --nomad-apply-first ADDRESS for each):\n")
        parts.append("    nomad_apply_first =" + "".join(f"\n        {address}" for address in addresses))
    return "\n".join(parts).rstrip()


def _listed(lookups: Sequence[MissingLookup]) -> str:
    lines = (f"\n  - {one.what}, for {one.address}{one.note and '; '}{one.note}" for one in lookups)
    return "".join(dict.fromkeys(lines))


def explain_failure(error: Exception, runner: Runner, example: TerraformExample, settings: Settings) -> None:
    """Add the remedy for all missing lookups to the error of a plan or apply on the embedded target; never raise."""
    try:
        lookups = failed_lookups(runner, example, settings)
    except Exception as second:  # it must not hide the failure
        logger.warning("the lookups of %s cannot be listed: %s", example.folder, second)
        return
    if any(f"data.{remote_states.TYPE}." in one.address for one in runner.failures):
        error.add_note(f"If the repository has the roots of these remote states, {remote_states.REMEDY}.")
    if text := advice(lookups, settings):
        error.add_note(f"\n{runner.hide(text)}")


def failed_lookups(runner: Runner, example: TerraformExample, settings: Settings) -> list[MissingLookup]:
    """List the lookups that a plan or apply has missed, and the missing ones that it has not reached."""
    failed = [one for one in runner.failures if not _NOT_MISSING.search(one.text)]
    lookups = missing_lookups(example, settings, root=Module.read(runner.directory, installed=True), failed=failed)
    # The cloud may have more than the set-up configuration has created.
    passed = set(map(without_indices, runner.completed)) - {without_indices(one.address) for one in failed}
    found = {address for address in passed if re.search(r"(^|\.)data\.", address) and not _is_plural(address)}
    return [one for one in lookups if without_indices(one.address) not in found]


def _is_plural(address: str) -> bool:
    return address.split(".")[-2] in _PLURALS


class _Search:
    def __init__(self, values: Values, failed: Sequence[Failure]) -> None:
        self.values, self.settings, self.errors = values, values.settings, dict(failed)
        example, region = values.example, values.settings.region
        self.inputs = _inputs(example, {**example.variables, **values.regions(region)}, region)
        self.instances = list(Scope(values.root, self.inputs).walk())
        self.prepared: list[Instance] = []
        self.is_opaque = False
        """Whether the set-up configuration has modules that only `init` installs."""
        addresses: list[str] = []
        if self.settings.setup and self.settings.setup.is_dir():
            setup = TerraformExample.of(self.settings.setup)
            root = Module.read(self.settings.setup, workspace=self.settings.workspace)
            self.prepared = list(Scope(root, _inputs(setup, setup.variables, region)).walk())
            self.is_opaque = any(module.absent_calls() for module in root.walk())
            addresses = [block.address for block in root.blocks]
        for lower in (one.values for one in lower_roots(example, self.settings)):
            self.prepared += Scope(lower.root, _inputs(lower.example, lower.example.variables, region)).walk()
            self.is_opaque |= not lower.root.is_complete
        self.outputs = {address.removeprefix("output.") for address in addresses if address.startswith("output.")}
        self.writer = Writer(region, addresses)

    def missing(self) -> Iterator[MissingLookup]:
        for instance in self.instances:
            self.inputs.used.clear()
            is_data = instance.block.kind == "data"
            found = list(self._looked_up(instance) if is_data else self._named(instance))
            unique = sorted(self.inputs.used & self.values.chosen_by_run(_UNIQUE))
            for wanted in found:
                if wanted.type == "aws_ssm_parameter" and is_mapped(f"resolve:ssm:{wanted.name}", self.settings):
                    continue
                yield from self._judge(instance, wanted, unique)

    def _has_failed(self, instance: Instance) -> bool:
        if instance.index:
            return instance.block.kind == "data" and instance.address + instance.index in self.errors
        failed = map(without_indices, self.errors)  # its instances may be unknown
        return instance.block.kind == "data" and without_indices(instance.address) in failed

    def _judge(self, instance: Instance, wanted: Wanted, unique: Sequence[str]) -> Iterator[MissingLookup]:
        criteria = wanted.name or {name: one for name, one in wanted.arguments.items() if name != "availability_zone"}
        lookup = MissingLookup(instance.address, f"{wanted.type} {json.dumps(criteria)}".removesuffix(" {}"))
        failed, creator = self._has_failed(instance), _creator(wanted, self.instances)
        if creator is not None:
            is_first = any(covers(target, creator.address + creator.index) for target in self.settings.apply_first)
            error = self.errors.get(instance.address + instance.index, "")
            is_refused = wanted.name in error and _NOT_FOUND.search(error)  # a resource that does not depend on it
            if not is_first and (failed or is_refused or (instance.block.kind == "data" and not _waits(instance))):
                yield replace(lookup, apply_first=creator.address)
        elif (wanted.output and wanted.output[0] in self.outputs) or _creator(wanted, self.prepared):
            if failed:
                yield replace(lookup, note="the set-up configuration has one, which the lookup does not accept")
        elif failed or self._is_certain(instance, wanted.type):
            if wanted.type == "aws_s3_object" and wanted.parent and _creator(wanted.parent, self.instances):
                note = "the configuration creates its bucket, so it has to upload it too: no set-up can"
                yield replace(lookup, note=note)
                return
            notes = [
                f"also set nomad_var = {name}={self.inputs.variables.get(name)}, or each run chooses another"
                for name in unique
            ]
            if fixed := [name for name in _IDS if name in wanted.arguments]:
                notes.append(
                    f"the cloud chooses each {fixed[0]}, so take it from a variable, which an output of the set-up "
                    "configuration with the same name then sets"
                )
            elif TO_FILL_IN in str(wanted.arguments):
                notes.append(f"fill in {TO_FILL_IN}")
            elif wanted.type not in KINDS:
                notes.append("add the arguments that the resource requires")
            if wanted.parent and (parent := _creator(wanted.parent, self.prepared)):
                self.writer.knows(wanted.parent, parent.address + parent.index)
            yield replace(lookup, resources="" if fixed else self.writer.write(wanted), note="; ".join(notes))

    def _is_certain(self, instance: Instance, type_: str) -> bool:
        """Return whether no resource that cannot be judged may satisfy a lookup."""
        if instance.address + instance.index in self.errors:
            return True
        return not (self.is_opaque or _may_create(type_, self.prepared) or _waits_for(instance, type_, self.instances))

    def _looked_up(self, instance: Instance) -> Iterator[Wanted]:
        """Yield what a data source needs; nothing if every cloud has it, or if only the apply can tell."""
        (source, label), failed = instance.block.labels, self._has_failed(instance)
        type_ = _TYPES.get(source, source)
        if type_ not in KINDS and not (failed and source.startswith("aws_") and not _NO_RESOURCE.match(source)):
            return
        if source == "terraform_remote_state":
            if without_indices(instance.address) not in remote_states.answered(self.values.root, self.settings):
                yield from _remote_state(instance)
            return
        arguments: dict[str, Any] = {}
        parent = None
        for name, scope, value in _criteria(instance):
            try:
                _add(arguments, name, scope.value(value))
            except ComputedError as error:
                other = error.source
                if name not in ("vpc_id", "bucket") or other is None or other.block.kind != "data":
                    if not failed:  # the source is reported, or created
                        return
                    _add(arguments, name, TO_FILL_IN)
                else:
                    parent = next(self._looked_up(other), None)
            except UnknownError:
                _add(arguments, name, TO_FILL_IN)
        arguments.pop("vpc_id", None)  # the target's network stands in for it
        name = KINDS[type_].name if type_ in KINDS and type_ != "aws_s3_object" else ""
        told = _IN_ERROR.match(self.errors.get(instance.address + instance.index, ""))
        if told and TO_FILL_IN in str(arguments.get(name)):
            arguments[name] = told[1]
        if type_ == "aws_s3_object" and "bucket" in arguments:
            parent = Wanted("aws_s3_bucket", {"bucket": arguments["bucket"]}, label)
        body = instance.block.body
        given = next((body[name] for name in (*_IDS, "secret_id") if name in body), None)
        wanted = self._by_name(
            Wanted(type_, arguments, label, parent), origins(instance.scope.module, given, owner=body)
        )
        if wanted is not None and (failed or not _exists_anyway(wanted)):
            has_zone = "availability_zone" in arguments or "cidr_block" in arguments
            zones = "abc" if type_ == "aws_subnet" and source in _PLURALS and not has_zone else ""
            for zone in (self.settings.region + letter for letter in zones):
                yield replace(wanted, arguments={**arguments, "availability_zone": zone})
            if not zones:
                yield wanted

    def _named(self, instance: Instance) -> Iterator[Wanted]:
        """Yield the existing resources that a resource names."""
        for types, argument, type_ in _NAMES:
            if not (re.fullmatch(types, instance.block.labels[0]) and (value := instance.block.body.get(argument))):
                continue
            inner = next((block.body for block in instance.block.nested(argument)), {})
            value = inner.get("name") or inner.get("arn") or value
            variables = {origin.variable for origin in origins(instance.scope.module, value)}
            if argument == "key_name" and variables - {"", *self.values.example.given}:  # it gets the run's key pair
                continue
            for name, found in _texts(instance, value):
                is_id = argument == "zone_id" or name.startswith("sg-")
                key = "id" if is_id else "arn" if name.startswith("arn:") else KINDS[type_].name
                wanted = self._by_name(Wanted(type_, {key: name}, instance.block.labels[1]), found)
                yield from [wanted] if wanted and not _exists_anyway(wanted) else []

    def _by_name(self, wanted: Wanted, found: Sequence[Origin]) -> Wanted | None:
        """Replace an ARN by the name in it, and an id by an output for its variable; None if the run supplies it.

        `found` are the origins of that ARN or id.
        """
        arguments, type_ = dict(wanted.arguments), wanted.type
        key = next((name for name in _IDS if name in arguments), "")
        text = str(arguments.get(key, wanted.name))
        if _OF_AWS.match(text):
            return None
        if type_ == "aws_kms_key" and (alias := re.search("alias/.*", text)):
            return replace(wanted, type="aws_kms_alias", arguments={"name": alias[0]})
        if type_.startswith("aws_iam_") and text.startswith(f"arn:aws:iam::{_ACCOUNT}:"):
            return replace(wanted, arguments={"name": text.rpartition("/")[2]})
        if not key and not text.startswith("arn:"):
            return wanted
        if type_ in ("aws_vpc", "aws_subnet") or (type_ == "aws_route53_zone" and is_zone_id(text)):
            return None
        variables = [origin for origin in found if origin.variable]
        if type_ == "aws_route53_zone" and any(one.variable not in self.values.example.variables for one in variables):
            return None  # the variable gets its own error, and any id that it then has gets a stand-in
        if len(variables) != 1 or variables[0].path not in ((), (ANY,)) or Origin(literal=text) in found:
            return replace(wanted, arguments={key or "arn": text})
        name, variable = KINDS[type_].name if type_ in KINDS else "", variables[0].variable
        made_up = variable.replace("_", "-")
        if type_ in ("aws_route53_zone", "aws_acm_certificate"):
            made_up += ".example"
        value = "{}.arn" if key == "arn" or text.startswith("arn:") else "{}.id"
        output = variable, f"[{value}]" if variables[0].path else value
        return replace(wanted, arguments={name: made_up} if name else {}, label=variable, output=output)


def _texts(instance: Instance, value: Any) -> Iterator[tuple[str, list[Origin]]]:
    """Yield the texts in an argument that are known, each with its origins; not those that a lookup returns."""
    module, owner = instance.scope.module, instance.block.body
    for part in value if isinstance(value, list) else [value]:
        with suppress(UnknownError):
            known = None if "data." in str(part) else instance.scope.value(part)
            path = (ANY,) if isinstance(known, list) else ()
            found = origins(module, part, path, owner=owner)
            for text in known if isinstance(known, list) else [known]:
                # A variable without a value gets its own error.
                yield from [(text, found)] if isinstance(text, str) and text and TO_FILL_IN not in text else []


def _inputs(example: TerraformExample, variables: Mapping[str, Any], region: str) -> Inputs:
    """Leave out the values of sensitive variables: what is computed gets printed."""
    declared = example.configuration.variables
    known = {name: value for name, value in variables.items() if name in declared and not declared[name].sensitive}
    # Two names that are made of the same unknown text are still equal.
    texts = (name for name, variable in declared.items() if variable.type in ("", "string") and name not in known)
    known |= {name: f"{TO_FILL_IN}(var.{name})" for name in texts}
    for name in (name for name in known if declared[name].type == "bool" and isinstance(known[name], str)):
        known[name] = known[name] == "true"
    facts = {
        "aws_region": dict.fromkeys(("name", "id", "region"), region),
        "aws_caller_identity": dict.fromkeys(("account_id", "id"), _ACCOUNT),
        "aws_partition": {"partition": "aws", "dns_suffix": "amazonaws.com"},
    }
    return Inputs(known, facts)


def _criteria(instance: Instance) -> Iterator[tuple[str, Scope, Any]]:
    """Yield the name and the expression of each argument and filter of a data source."""
    scope = instance.scope
    for name, value in instance.block.body.items():
        if name not in _NO_CRITERIA and not name.startswith("__"):
            yield _ARGUMENTS.get(name, name), scope, value
    for block in instance.block.nested("filter"):
        with suppress(UnknownError):
            name = str(scope.value(block.body.get("name")))
            if not name.startswith("tag:"):
                name = re.sub("-|(?<=[a-z])(?=[A-Z])", "_", name).lower()
                name = "id" if name == f"{instance.block.labels[0][4:].removesuffix('s')}_id" else name
            yield _ARGUMENTS.get(name, name), scope, f"${{element({expression(block.body.get('values'))}, 0)}}"


def _add(arguments: dict[str, Any], name: str, value: Any) -> None:
    """Add a criterion; a wildcard stays in it, since it matches itself."""
    if name in _SWITCHES and value in ("true", "false"):  # Terraform converts these strings
        value = value == "true"
    if name.startswith("tag:"):
        name, value = "tags", {name.removeprefix("tag:"): value}
    if name == "tags" and isinstance(value, dict):
        value = {**before, **value} if isinstance(before := arguments.get("tags"), dict) else value
    if value not in (None, "", {}):
        arguments[name] = value


def _remote_state(instance: Instance) -> Iterator[Wanted]:
    """Yield the object with another configuration's state, which has the outputs that this module reads."""
    label = instance.block.labels[1]
    with suppress(UnknownError, KeyError, TypeError):
        if instance.get("backend") == "s3":
            config = instance.scope.module.merged("data", *instance.block.labels)["config"]
            bucket, key = (instance.scope.value(config[name]) for name in ("bucket", "key"))
            text = str([block.body for block in instance.scope.module.blocks])
            names = re.findall(rf"terraform_remote_state\.{label}(?:\[[^]]*\])?\.outputs\.(\w+)", text)
            state = {"version": 4, "outputs": {name: {"value": TO_FILL_IN, "type": "string"} for name in names}}
            arguments = {"bucket": bucket, "key": key, "content": state}
            yield Wanted("aws_s3_object", arguments, label, Wanted("aws_s3_bucket", {"bucket": bucket}, label))


def _exists_anyway(wanted: Wanted) -> bool:
    """Return whether an empty cloud has it: the default network, or a policy that AWS manages."""
    arguments = wanted.arguments
    if wanted.type == "aws_iam_policy":
        return bool(_MANAGED_POLICY.match(wanted.name))
    if wanted.type in ("aws_vpc", "aws_subnet", "aws_security_group"):
        is_named = wanted.name not in ("", "default") or arguments.keys() & {"tags", "cidr_block", "id"}
        is_default = arguments.get("default") is True or TO_FILL_IN in str(arguments.get("id"))
        return is_default or not (is_named or (wanted.parent and wanted.type == "aws_subnet"))
    return False


def _creator(wanted: Wanted, instances: Sequence[Instance]) -> Instance | None:
    """Return the resource that creates what is wanted."""
    kind = KINDS.get(wanted.type)
    names = [kind.name] if kind and wanted.name else ["name", "bucket", "cidr_block", "tags"]
    criteria = {name: wanted.arguments[name] for name in names if name in wanted.arguments}
    if TO_FILL_IN in criteria.values() or not (criteria or wanted.parent):
        return None
    for one in instances:
        if one.block.kind == "resource" and _TYPES.get(one.block.labels[0], one.block.labels[0]) == wanted.type:
            with suppress(UnknownError):
                if all(_satisfies(one.get(name), value) for name, value in criteria.items()):
                    return one
    return None


def _satisfies(value: Any, criterion: Any) -> bool:
    if isinstance(criterion, dict):
        return isinstance(value, dict) and all(_satisfies(value.get(key), item) for key, item in criterion.items())
    return fnmatchcase(str(value).rstrip("."), str(criterion).rstrip("."))


def _waits(instance: Instance | None) -> bool:
    """Return whether Terraform reads a data source only during the apply, after other resources."""
    if instance is None:
        return False
    direct = instance.block.kind == "data" and re.search(r"(?<![\w.])aws_\w+\.", str(instance.block.body))
    return "depends_on" in instance.block.body or bool(direct) or _waits(instance.scope.call)


def _waits_for(instance: Instance, type_: str, instances: Sequence[Instance]) -> bool:
    """Return whether a lookup may be for a resource of its own configuration whose name cannot be computed."""
    waits = _waits(instance) or instance.block.kind == "resource"
    for_module = _waits(instance) and "module." in str(instance.block.body.get("depends_on"))
    return for_module or (waits and _may_create(type_, instances))


def _may_create(type_: str, instances: Sequence[Instance]) -> bool:
    """Return whether these have a resource of a type whose name cannot be computed."""
    for one in instances:
        if one.block.kind == "resource" and one.block.labels[0] == type_:
            try:
                one.get(KINDS[type_].name or "tags")
            except UnknownError:
                return True
    return False
