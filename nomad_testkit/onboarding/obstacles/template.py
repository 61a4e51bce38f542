"""What keeps a Packer template from being built."""

import os
import re
import shlex
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from nomad_testkit.amis.packer import guard
from nomad_testkit.amis.packer.ansible import PLAYBOOK
from nomad_testkit.amis.packer.choice import requirement
from nomad_testkit.amis.packer.needs import Needs
from nomad_testkit.amis.packer.outline import Build
from nomad_testkit.amis.recipe import BUILDS, Recipe
from nomad_testkit.errors import MISSING
from nomad_testkit.onboarding.obstacles.image import check_images
from nomad_testkit.onboarding.obstacles.packer_validation import validate_template
from nomad_testkit.onboarding.obstacles.review import Remedy, Review, safe
from nomad_testkit.onboarding.obstacles.variables import add_missing, note_placeholders
from nomad_testkit.onboarding.repository.reading import Effort, ReadTemplate
from nomad_testkit.onboarding.values.missing import of_template
from nomad_testkit.settings import Settings

_PATHS = ("source", "sources", "script", "scripts", "playbook_file", "playbook_files", "playbook_dir", "role_paths")
_ONLY = "nomad_template_only"


def check_template(review: Review, settings: Settings) -> None:
    """Check the templates of the settings; the bundled one has no obstacles."""
    builds = []
    for recipe in Recipe.every(review.ini).values():
        if recipe.template is not None:
            with review.checking("settings", review.path(recipe.template)):
                builds += _check_recipe(review, recipe, Path(os.path.normpath(recipe.template)), settings)
    with review.checking("ami-suite", "what the template leaves in the image"):
        check_images(review, builds, settings)


def _check_recipe(review: Review, recipe: Recipe, path: Path, settings: Settings) -> list[tuple[ReadTemplate, Build]]:
    """Check one template, and return its chosen builds."""
    read = ReadTemplate.of(path, recipe.var_files, recipe.cwd or review.root)
    for line in read.outline.unread:  # Packer may accept what python-hcl2 does not
        review.note(f"not searched for obstacles: a part of {review.path(path)} ({line})")
    added = review.added
    with review.checking("packer-variables", "the template's variables"):
        add_missing(review, of_template(read, path, recipe.only or "", settings, review.root))
        note_placeholders(review, path, read.values.variables)
    with review.checking("packer", "the version of Packer"):
        _check_packer(review, path)
    builds = _chosen_builds(review, read, path, recipe.only)
    for build in builds:
        with review.checking("packer-paths", "the template's paths"):
            _check_paths(review, read, build, path)
    with review.checking("packer-syntax", "the template's validation"):
        validate_template(review, path, recipe, settings, is_ready=review.added == added)
    if settings.target == "embedded":
        with review.checking("packer-lookups", "the template's data sources"):
            _check_data(review, read)
    for build in builds:
        with review.checking("source-image", "the source image"):
            (_check_source if settings.target == "embedded" else _check_account)(review, read, build, settings)
    return [(read, build) for build in builds]


def _check_packer(review: Review, path: Path) -> None:
    need = requirement("packer", path, lambda line: None, optional=False)
    if need.state == MISSING:
        review.add("packer", f"no Packer fits {review.path(path)}: {need.where}", Remedy(safe(need.remedy)))
    elif need.where and need.make and (plugins := Needs.of(path).only_from_github):
        review.note(f"the first build downloads {', '.join(plugins)} from GitHub; `packer init` does that beforehand")


def _chosen_builds(review: Review, read: ReadTemplate, path: Path, only: str | None) -> list[Build]:
    if read.builds and not read.selected(only):
        found = f"no build that matches {only}" if only else "several builds"
        what = f"{review.path(path)} has {found}; choose one of {', '.join(read.builds)}"
        review.add("packer-build", what, _choosing(review, read.easiest(), "{}"))
    return read.chosen(only)


def _choosing(review: Review, glob: str, action: str) -> Remedy:
    if review.ini.get(BUILDS)[0]:
        return Remedy(action.replace("{}", f"write {shlex.quote(glob)} after the template in its line of {BUILDS}"))
    return review.setting(_ONLY, glob, action=action)


def easier_build(review: Review, read: ReadTemplate | None) -> list[Remedy]:
    """Return the remedy of another build, if the template has one whose source needs no setting."""
    if read is None or read.choices()[best := read.easiest()] > Effort.DOWNLOAD:
        return []
    return [_choosing(review, best, "or choose a build whose source the kit has; {}")]


def _check_source(review: Review, read: ReadTemplate, build: Build, settings: Settings) -> None:
    place = build.blocks[0].place
    if build.type != guard.EBS:
        review.note(f"{place}: the embedded EC2 is tested only with the builder {guard.EBS}, not with {build.type}")
    if wanted := read.other_architecture(build):
        what = f"{place}: the build is for {wanted}, and embedded hosts have this machine's {os.uname().machine}"
        action = (
            f"run the night on an {wanted} machine or with --target aws, or set the template's variables for this one"
        )
        review.add("architecture", what, Remedy(action), *easier_build(review, read))
    elif read.source(build) is None:
        review.note(f"not checked: the source image of {place}, which only Packer can compute")


def _check_data(review: Review, read: ReadTemplate) -> None:
    """Check the data sources that are no images: Packer reads all of them, also those of other builds."""
    images, foreign = [read.source(build) for build in read.builds.values()], []
    for block in read.outline.readable("data", 2):
        lookup = read.looked_up(block)
        if block.labels[0] == "amazon-secretsmanager" or (lookup and lookup.is_own_parameter and lookup not in images):
            foreign.append(f"\n- data.{'.'.join(block.labels)} ({block.place})")
    if foreign:
        what = f"the embedded EC2 starts empty, and the template reads these from your account:{''.join(foreign)}"
        action = "take these values from variables of the template instead, or run with --target aws"
        review.add("packer-lookups", what, Remedy(action))


def _check_account(review: Review, read: ReadTemplate, build: Build, settings: Settings) -> None:
    """List what the guard refuses in an AWS account."""
    if guard.AS_IT_IS in (settings.allow_outside or ()):
        return
    region = settings.region
    if settings.source("region") == "default":  # then the account's profile has it
        region = read.text(build.value("region")) or region
    values = replace(read.values, variables={**read.values.variables, "aws_region": region, "region": region})
    for one in guard.refusals(read.outline, [build], values, region=region, endpoint_url=None):
        if one.consent:
            name = one.consent if re.fullmatch(r"[\w-]+", one.consent) else guard.AS_IT_IS
            review.outside.setdefault(name, f"{one.place}: {one.what}")
        else:
            review.add("region", f"{one.place}: {one.what}")


def _check_paths(review: Review, read: ReadTemplate, build: Build, path: Path) -> None:
    is_plain = (step.type == "ansible" and not block.value("command") for step, block in read.steps(build))
    if any(is_plain):
        review.note(f"{review.path(path)} runs Ansible; for the workflow, add `ansible` to requirements.txt")
        if not shutil.which(PLAYBOOK):
            what = f"{review.path(path)} runs Ansible on this machine, which has no ansible-playbook"
            review.add("machine", what, Remedy("install it, here and in CI", ["pip install ansible"]))
    paths = dict(_paths(read, build))
    if not (missing := {text: place for text, place in paths.items() if not os.path.exists(read.cwd / text)}):  # noqa: PTH110
        return
    remedy = None
    for folder in (one for one in (read.folder, *read.folder.parents) if one.is_relative_to(review.root)):
        if all(os.path.exists(folder / text) for text in paths):  # noqa: PTH110
            since = "the template's paths start there"
            remedy = review.known(
                "nomad_template_cwd", review.path(folder), since=since, action="Packer runs elsewhere; {}"
            )
            if review.ini.get(BUILDS)[0]:  # each of its lines has a directory of its own
                remedy = replace(remedy, answer=None)
            break
    places = {Path(os.path.normpath(read.cwd / text)): place for text, place in missing.items()}
    review.add_paths("packer-paths", path, places, remedy)


def _paths(read: ReadTemplate, build: Build) -> Iterator[tuple[str, str]]:
    """Yield the paths on this machine that have to exist before the build, each with its place."""
    if text := read.text(build.value("user_data_file")):
        yield text, build.keys()["user_data_file"]
    for _, block in read.steps(build):
        if block.value("generated") or block.value("direction") not in (None, "upload"):
            continue
        for key in (key for key in _PATHS if key in block.keys()):  # noqa: SIM118
            yield from ((text, block.keys()[key]) for text in read.texts(block.value(key)) if text)
