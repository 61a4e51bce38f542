"""What keeps a Terraform configuration from being deployed."""

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from nomad_testkit.errors import SettingsError
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.hcl.syntax import unquoted
from nomad_testkit.onboarding.obstacles.agents import check_agents
from nomad_testkit.onboarding.obstacles.review import TO_FILL_IN, Answer, Remedy, Review
from nomad_testkit.onboarding.obstacles.terraform_plan import plan_configuration
from nomad_testkit.onboarding.obstacles.terraform_validation import tool_for, validate_configuration
from nomad_testkit.onboarding.obstacles.variables import add_missing, note_placeholders
from nomad_testkit.onboarding.repository.stacks import RepositoryRoots, find_root, read_states
from nomad_testkit.onboarding.values.missing import of_configuration
from nomad_testkit.provision.terraform.account import remote_states
from nomad_testkit.provision.terraform.account.lookups import MissingLookup, missing_lookups
from nomad_testkit.provision.terraform.account.lower_roots import lower_roots
from nomad_testkit.provision.terraform.account.setup_example import read_setup
from nomad_testkit.provision.terraform.account.zones import named_zones, zone_substitution
from nomad_testkit.provision.terraform.config import configuration
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.config.host_groups import host_groups, with_role
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.config.origins import origins
from nomad_testkit.provision.terraform.config.regions import unmet
from nomad_testkit.provision.terraform.config.roles import CLIENTS, CONSUL, SERVERS, is_bastion
from nomad_testkit.provision.terraform.copy.refused import Refused
from nomad_testkit.provision.terraform.copy.sizes import Sizes
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import outside_of, preflight
from nomad_testkit.provision.terraform.settings import settings_of_line, with_region
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings
from nomad_testkit.settings.root_lines import line_of
from nomad_testkit.words import short_list


def check_configuration(review: Review, settings: Settings) -> None:
    """Check the examples of the settings, if they name any."""
    if settings.example:
        _check_example(review, settings)
    for line in settings.more_examples:
        with review.of_line("nomad_more_examples", line.name), review.checking("configuration", str(line)):
            as_written = review.ini.settings({}, os.environ)  # the first example may have chosen a region
            _check_example(review, with_region(settings_of_line(as_written, line)))


def _check_example(review: Review, settings: Settings) -> None:
    before, unsized = review.added, replace(settings, servers=None, clients=None)
    example = chosen_example(unsized, "")
    try:
        example = chosen_example(settings, "")
    except SettingsError as error:  # the other obstacles do not depend on the sizes
        review.add("size", str(error))
        settings = unsized
    if isinstance(example, TerraformExample):
        root = Module.read(example.folder, workspace=settings.workspace)
        _ask_for_roles(review, example, root)
        _check_stack(review, Values(example, root, settings, settings.target == "embedded"))
    if review.added == before and not review.outside.keys() - {*(settings.allow_outside or ())}:
        preflight(example, settings)  # the night's own check, for whatever else it refuses


def _ask_for_roles(review: Review, example: TerraformExample, root: Module) -> None:
    """Ask about the groups whose names leave open whether they are part of the cluster."""
    groups = host_groups(Scope(root, Inputs(example.variables, {})), example.other_hosts)
    clear = [*with_role(groups, SERVERS), *with_role(groups, CLIENTS), *(one for one in groups if one.role == CONSUL)]
    unclear = [one.address for one in groups if not (one in clear or one.is_left_out or one.size == 0)]
    if unclear := [address for address in unclear if not is_bastion(address)]:
        review.notes.append(
            f"are the hosts of {short_list(unclear, 4)} part of the cluster? A night decides by the agents that they "
            "run, and does not resize them. If they are not, put the last word of each address into nomad_other_hosts"
        )


def _check_stack(review: Review, values: Values) -> None:
    """Check an example and the roots below it. A plan has the last word; without one, the lookups are read."""
    example, settings, before = values.example, values.settings, review.added
    tool, below = tool_for(review, values), []
    if values.embedded and (setup := read_setup(example, settings)):
        below.append(validate_configuration(review, setup, tool))
    for lower in lower_roots(example, settings) if values.embedded else ():
        with review.of_line(remote_states.KEY, lower.names[0]):
            below.append(_check_root(review, lower.values, tool))
    valid = _check_root(review, values, tool)
    with review.checking("ami-unused", "the configuration's AMI"):
        _check_ami(review, valid or values)
    with review.checking("no-agent", "what installs the agents"):
        check_agents(review, valid or values)
    lookups = None
    if values.embedded and tool and valid and all(below):
        if review.added > before:
            review.unvalidated.append(f"the plan of {review.name(example.folder)}: its obstacles come first")
        else:
            with review.checking("terraform-plan", "the configuration's plan"):
                lookups = plan_configuration(review, valid, list(filter(None, below)), tool)
    with review.checking("lookups", "the configuration's lookups"):
        if values.embedded:
            _add_lookups(review, settings, missing_lookups(example, settings) if lookups is None else lookups)


def _check_root(review: Review, values: Values, tool: Tool | None) -> Values | None:
    """Check one root module. If it is valid, return it with the modules that it downloads."""
    valid = validate_configuration(review, values, tool)
    for kind, subject, check, read in (
        ("terraform-variables", "variables", _check_variables, values),
        ("terraform-modules", "modules", _check_modules, valid or values),
        ("region", "region", _check_regions, values),
        ("remote-state", "remote states", _check_remote_states, valid or values),
        ("size", "sizes and zones", _note_stand_ins, valid or values),
        ("refused", "services", _check_refused, valid or values),
        ("outside", "providers", _check_outside, valid or values),
    ):
        with review.checking(kind, f"the configuration's {subject}"):
            check(review, read)
    return valid


def _check_remote_states(review: Review, values: Values) -> None:
    settings, folder = values.settings, values.example.folder
    if not values.embedded or remote_states.TYPE in (settings.allow_outside or ()):
        return
    answered = remote_states.answered(values.root, settings)
    states = [one for one in read_states(values.root, values.example) if one.address not in answered]
    repository = RepositoryRoots(review.root)
    # The set-up configuration can create a state in S3; the check of the lookups tells whether it does.
    roots = {one: find_root(one, folder, repository) for one in states if not (one.backend == "s3" and settings.setup)}
    roots = {one: root for one, root in roots.items() if not one.is_a_file_of(folder)}
    if not roots:
        return
    remedies, lines = [], {}
    for state, root in roots.items():
        place = root or review.root / "nightly-states" / state.name
        lines[state.name] = line_of(state.name, review.path(place))
        if root is None and not review.will_exist(place / "main.tf"):
            outputs = [f'output "{name}" {{ value = "{TO_FILL_IN}" }}' for name in state.outputs]
            action = f"create {review.path(place / 'main.tf')}, with what a test needs in place of that state's root"
            remedies.append(Remedy(action, outputs or ["# The outputs that the configuration reads."]))
            review.new_files.add(place / "main.tf")
    remedies.append(review.setting(remote_states.KEY, *lines.values(), action="a night applies these first; {}"))
    listed = "".join(dict.fromkeys(f"\n- {one.address}" for one in roots))
    review.add("remote-state", f"{review.name(folder)} reads the states of other root modules:{listed}", *remedies)


def _note_stand_ins(review: Review, values: Values) -> None:
    if values.example.wanted_sizes:
        root = Module.read(values.example.folder, workspace=values.settings.workspace)  # the plan has all modules
        sizes = Sizes.find(values.example, root, configuration.root(values.example.folder))
        review.note_substitutions(sizes.substitutions)
    zones = {} if values.settings.setup else named_zones(values)  # an output may replace an id; the plan shows that
    review.note_substitutions(zone_substitution(zone_id, name) for zone_id, name in zones.items())


def _check_refused(review: Review, values: Values) -> None:
    if not values.embedded:
        return
    found = Refused.find(values.root, values.example.variables)
    review.note_substitutions(found.substitutions())
    if found.needed:
        review.add("refused", found.obstacle(), Remedy("switch them off with a variable, or run with --target aws"))


def _check_variables(review: Review, values: Values) -> None:
    add_missing(review, of_configuration(values, review.root, review.architecture))
    note_placeholders(review, values.example.folder, values.example.variables)


def _check_modules(review: Review, values: Values) -> None:
    remote = []
    for module in values.root.walk():
        for name in module.unread:  # Terraform may accept what python-hcl2 does not
            review.note(f"not searched for obstacles: {module.prefix}{name}, which cannot be parsed here")
        sources = [source for source in module.absent_calls().values() if not source.startswith(("./", "../"))]
        remote += [re.sub(r"(?<=//)[^/@]*@|\?.*", "", source) for source in sources]  # either part may have a password
    if remote := list(dict.fromkeys(remote)):
        review.note(f"each night downloads these modules, which were not searched for obstacles: {', '.join(remote)}")
    configuration.root(values.example.folder)


def _root_scope(values: Values) -> Scope:
    """Return the scope of the root module, without sensitive variables: what is computed gets printed."""
    declared = values.example.configuration.variables
    given = {**values.example.variables, **values.regions(values.settings.region)}
    return Scope(
        values.root,
        Inputs({name: given[name] for name in given if name in declared and not declared[name].sensitive}, {}),
    )


def _check_regions(review: Review, values: Values) -> None:
    settings = values.settings
    if not (values.embedded or settings.source("region") != "default"):
        return
    region = settings.region
    if wish := unmet(values.root, {**values.example.variables, **values.regions(region)}, region):
        what = f"{review.name(values.example.folder)} has {wish.found}, but the night runs in {region}"
        review.add("region", what, review.known("nomad_region", wish.regions[0], since="the configuration needs it"))
        return
    if values.embedded:
        _check_other_regions(review, values, region)


def _check_other_regions(review: Review, values: Values, region: str) -> None:
    others, variables = {}, {}
    for scope in _root_scope(values).scopes():
        for block in (one for one in scope.module.of_kind("provider", "aws") if _is_used(scope.module, one)):
            with suppress(UnknownError):
                if (other := scope.value(block.body.get("region"))) not in (None, "", region):
                    place = f"{scope.module.prefix}{block.address}{_alias(block)}"
                    origin, *more = origins(scope.module, block.body["region"])
                    others[place], variables[place] = other, "" if more or origin.path else origin.variable
    if not others:
        return
    remedy = Remedy("take these regions from variables that nomad_var can set, or run with --target aws")
    if all(variables.values()):
        lines = dict.fromkeys(f"{name}={region}" for name in variables.values())
        remedy = review.setting("nomad_var", *lines, action="run with --target aws, or use one region; {}")
    listed = "".join(f"\n- {other} ({place})" for place, other in others.items())
    review.add("region", f"the embedded EC2 has one region, {region}, and providers use others:{listed}", remedy)


def _alias(provider: Block) -> str:
    return f".{unquoted(str(provider.body['alias']))}" if "alias" in provider.body else ""


def _is_used(module: Module, provider: Block) -> bool:
    users = [block.body.get(key) for block in module.blocks for key in ("provider", "providers")]
    return not _alias(provider) or bool(re.search(rf"\baws{re.escape(_alias(provider))}(?![\w-])", str(users)))


def _check_outside(review: Review, values: Values) -> None:
    for name, places in outside_of(values).items():
        if name == remote_states.TYPE:  # no consent to read production's state is suggested
            continue
        earlier = review.outside[name].split(", ") if name in review.outside else []
        review.outside[name] = ", ".join(dict.fromkeys([*earlier, *places]))


def _add_lookups(review: Review, settings: Settings, found: Sequence[MissingLookup]) -> None:
    if not settings.setup:  # these have their own obstacle
        found = [one for one in found if f"data.{remote_states.TYPE}." not in one.address]
    if absent := [one for one in found if not one.apply_first]:
        lines = (f"\n- {one.what}, for {one.address}{one.note and '; '}{one.note}" for one in absent)
        folder = settings.setup or review.root / "nightly-setup"
        file = folder / "main.tf"
        text = "\n\n".join(one.resources for one in absent if one.resources)
        action = f"{'add to' if os.path.lexists(file) else 'create'} {review.path(file)}"
        values = () if settings.setup else (review.path(folder),)
        since = "the configuration looks up what an embedded EC2 does not have; it is never applied on AWS"
        answer = Answer("nomad_setup", values, since, file=file, text=text)
        remedies = [Remedy(f"{action}, which is applied first and never on AWS", text.splitlines(), answer)]
        remedies += [] if settings.setup else [review.setting("nomad_setup", review.path(folder), action="and {}")]
        remedies = remedies if text else [Remedy("change the configuration as noted, or run with --target aws")]
        what = "the embedded EC2 starts empty, and the configuration expects these to exist:"
        review.add("lookups", what + "".join(dict.fromkeys(lines)), *remedies)
    if own := [one for one in found if one.apply_first]:
        listed = "".join(dict.fromkeys(f"\n- {one.what}, for {one.address}" for one in own))
        addresses = dict.fromkeys(one.apply_first for one in own)
        remedy = review.known("nomad_apply_first", *addresses, since="the configuration looks up what it creates")
        review.add("apply-first", f"the configuration looks these up before it has created them:{listed}", remedy)


def _check_ami(review: Review, values: Values) -> None:
    if values.image_uses or any(module.unread for module in values.root.walk()):
        return
    what = f"{review.name(values.example.folder)} has no instance or launch template that could take tonight's AMI"
    if any(module.absent_calls() for module in values.root.walk()):
        review.note(f"{what}, unless a downloaded module has one")
        return
    action = (
        "set nomad_infrastructure to the configuration that starts the hosts, or give them their AMI from a variable"
    )
    review.add("ami-unused", what, Remedy(action))
