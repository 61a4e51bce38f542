"""The step `preflight`: refuse what cannot be deployed before anything is built, and decide what the night tests."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.amis.sets import check_ami_set
from nomad_testkit.bundled_suites import OWN_TESTS, SUITES
from nomad_testkit.downloads.source_images.mapping import source_lines
from nomad_testkit.ec2.machines.qemu import accelerator
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.nightly.project import Project
from nomad_testkit.plugin.topologies import DEFAULT, TOPOLOGIES, mark_for
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import missing_variables
from nomad_testkit.provision.terraform.guards.preflight import preflight as refuse_undeployable
from nomad_testkit.provision.terraform.validation import validate_example
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Deadline

_NOT_BUILT_YET = "ami-00000000000000000"


@dataclass(frozen=True)
class Plan:
    """What a night builds and tests."""

    example: Example | None
    """None if only AMIs are tested."""
    suites: Sequence[str]
    recipes: Mapping[str, Recipe]
    """The AMIs to build, by name."""
    given: Mapping[str, str]
    """The AMIs that the user has named instead."""
    whole: Sequence[str] = ()
    """The suites of a whole night, whichever the user has chosen."""
    versions: Mapping[str, str] = field(default_factory=dict)
    """Those of the providers and modules, as far as the validation has shown them."""

    @property
    def boots_vendor_images(self) -> bool:
        """Whether no AMI is under test, and the hosts boot what the configuration asks for."""
        return not (self.recipes or self.given)

    @property
    def boots_default_ami(self) -> bool:
        """Whether neither an AMI nor a Terraform configuration is under test, which leaves the project's jobs."""
        return self.boots_vendor_images and self.example is not None and not isinstance(self.example, TerraformExample)

    @property
    def has_only_jobs(self) -> bool:
        """Whether the hosts are ours as well, so that they are not tested, unless the user has chosen other suites."""
        is_declared = self.example is not None and self.example.declared is not None
        return is_declared and self.boots_default_ami and list(self.suites) == list(self.whole)

    @property
    def deploys(self) -> bool:
        """Whether a suite needs the example's cluster."""
        return self.example is not None and list(self.suites) != ["ami"]


def preflight(project: Project, suites: Sequence[str], progress: Progress) -> Plan:
    """Check the example, and return the plan; `suites` replaces those that fit it. Raise TestkitError."""
    for line in project.mistakes:  # the session would report them only after the build and the tests
        progress(line)
    settings = project.settings
    source_lines(settings)  # refuses an unknown system
    given = {"": settings.ami} if settings.ami else dict(settings.amis)
    recipes = {} if given else project.recipes
    own = [OWN_TESTS] if settings.tests else []
    if project.has_template and not (settings.example or project.overrides_example):
        progress("only the AMI is tested: the bundled cluster may not fit it, and nomad_infrastructure names no other")
        return Plan(None, suites or ["ami", *own], recipes, given, ["ami", *own])

    example = chosen_example(settings, TOPOLOGIES[DEFAULT])
    # Who asks for the suite `ami` without a template gets the bundled one, as from pytest.
    may_build_nothing = not project.has_template and "ami" not in suites
    if may_build_nothing and (chooses_its_images(example, settings) or _fits_only_the_default_ami(example, project)):
        recipes = {}
    topology = mark_for(example) if example.security.lacking else "encrypted"
    may_boot = settings.target == EmbeddedTarget.name and not settings.forbids_boot
    fits = {
        **{name: name == topology for name in TOPOLOGIES},
        "ami": bool(recipes or given),
        "boot": may_boot and (settings.boot or accelerator.has_kvm()),
        OWN_TESTS: bool(own),
    }
    if example.declared and not (recipes or given):
        fits |= dict.fromkeys(("rollout", "audit", "basics", "reboot", "boot"), False)
    fitting = [suite.name for suite in SUITES if suite.is_nightly and fits.get(suite.name, True)]
    plan = Plan(example, suites or fitting, recipes, given, fitting)

    example.preflight(settings.terraform)
    if recipes:
        check_ami_set(example, settings, recipes)
    # The variables that will get tonight's AMIs are not missing.
    refuse_undeployable(example, replace(settings, ami=_NOT_BUILT_YET) if recipes else settings)
    return plan


def validated(project: Project, plan: Plan, progress: Progress, limit: Deadline | None = None) -> Plan:
    """Let Terraform validate a plan's example, and add the versions that it has chosen. Raise TestkitError."""
    if plan.example is None or not plan.deploys:
        return plan
    return replace(plan, versions=validate_example(plan.example, project.settings, progress, limit))


def _fits_only_the_default_ami(example: Example, project: Project) -> bool:
    """Any other example.toml gets a build of the bundled template, whose id a pipeline may read."""
    if project.settings.target != EmbeddedTarget.name:
        return False
    may_add_docker = "PKR_VAR_docker" in os.environ or any(recipe.var_files for recipe in project.recipes.values())
    return example.declared is not None or (example.docker and not may_add_docker)


def chooses_its_images(example: Example, settings: Settings) -> bool:
    """Return whether a Terraform configuration needs no AMI from the night: it has a value or a lookup for each."""
    if not isinstance(example, TerraformExample):
        return False
    without_help = Values(example, Module.read(example.folder), settings, embedded=False)
    return not any(variable.name in without_help.image_variables for variable in missing_variables(without_help))
