"""The step `build`: make the candidate, from the project's AMIs and a copy of its configuration."""

import secrets
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from nomad_testkit.amis.keep import NightlyAmi
from nomad_testkit.baseline.record import CONFIGURATION
from nomad_testkit.baseline.record_files import read_record
from nomad_testkit.baseline.views.resources import VERSIONS
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.revisions.configurations import copy_name
from nomad_testkit.nightly.revisions.revision import Revision, subject_of
from nomad_testkit.nightly.revisions.store import Store
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.runs.substituted import store_substitutions, stored_substitutions
from nomad_testkit.substitutions import collected, stand_in_warnings
from nomad_testkit.targets.embedded.imported import images_path


def build_candidate(example: ExampleRun, reused: Mapping[str, str], store: Store, screen: Screen) -> Revision:
    """Build every AMI of the first example, or none, unless they can be `reused`. Raise TestkitError."""
    _, plan = example.planned
    if plan.boots_vendor_images:
        images = "the default AMI" if plan.boots_default_ami else "the configuration's own images"
        screen.step("build", f"no build: without nomad_template, the hosts boot {images}")
        return _candidate(example, {}, (), store)
    if plan.given:
        screen.step("build", f"no build: {', '.join(plan.given.values())} is given")
        return _candidate(example, plan.given, (), store)
    if reused.keys() == plan.recipes.keys():
        screen.step("build", f"no build: the template's inputs are those of {', '.join(reused.values())}")
        return _candidate(example, reused, (), store)

    # A build validates its own template, which is too late for all but the first.
    if later := list(plan.recipes.values())[1:]:
        store.amis.validate(later)
    night, built = secrets.token_hex(6), []
    try:
        for role, recipe in plan.recipes.items():
            what = f"building the AMI {role}".strip()
            screen.step("build", what if recipe.template else f"{what} from the bundled template")
            with collected() as substituted:
                try:
                    built.append(store.amis.build(recipe.built, role=role, night=night))
                finally:  # the report of a failed build needs them most
                    store_substitutions(example.places.folder, substituted)
        candidate = _candidate(example, {ami.role: ami.ami_id for ami in built}, built, store)
        return replace(candidate, is_on_stand_in=bool(stand_in_warnings(stored_substitutions(example.places.folder))))
    except BaseException:
        store.discard(Revision(built=built))
        raise


def has_stand_in(amis: Iterable[str]) -> bool:
    """Return whether one of some stored AMIs was built on an image that is not the team's."""
    return any(stand_in_warnings(stored_substitutions(images_path() / ami)) for ami in amis)


def row_candidate(example: ExampleRun, first: Revision, store: Store) -> Revision:
    """Return the candidate of a further example, with the AMIs of the first that it uses. Raise TestkitError."""
    _, plan = example.planned
    amis = {name: ami for name, ami in first.amis.items() if name in (*plan.recipes, *plan.given)}
    return _candidate(example, amis, [ami for ami in first.built if ami.role in amis], store)


def _candidate(example: ExampleRun, amis: Mapping[str, str], built: Sequence[NightlyAmi], store: Store) -> Revision:
    project, plan = example.planned
    copy = None
    if isinstance(plan.example, TerraformExample) and not (amis and project.overrides_example):
        name = copy_name(amis.values()) if built else secrets.token_hex(6)
        copy = store.configurations(example.name).store(plan.example.folder, name, project.settings)
    return Revision(amis, copy, subject=subject_of(amis, None if amis else copy), built=built)


def note_versions(example: ExampleRun, store: Store) -> None:
    """Add the versions that tonight has deployed, or else validated, to its copy. Raise TestkitError."""
    versions = example.planned[1].versions
    if example.places.baseline.exists():
        for group in read_record(example.places.baseline).views.get(CONFIGURATION, {}).values():
            versions = {name: str(version) for name, version in group.sections[VERSIONS].items()}
    if example.candidate.configuration:
        store.configurations(example.name).add_versions(example.candidate.configuration, versions)
