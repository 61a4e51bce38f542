"""The programs that only some projects need; each is required if the project's settings use it."""

import os
import re
from dataclasses import replace
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.downloads import source_images
from nomad_testkit.errors import MISSING, Requirement, TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.settings import ENV_PREFIX, NO_DOWNLOADS, Settings
from nomad_testkit.settings.ini_files import IniFiles
from nomad_testkit.settings.source_lines import SourceLine
lazy from nomad_testkit.amis.build import default_template
lazy from nomad_testkit.amis.packer import choice
lazy from nomad_testkit.amis.packer.ansible import Ansible
lazy from nomad_testkit.amis.packer.outline import Outline
lazy from nomad_testkit.amis.packer.program import FIRST_WITH_PLUGINS, Template
lazy from nomad_testkit.amis.recipe import Recipe
lazy from nomad_testkit.downloads.cache import Cache
lazy from nomad_testkit.ec2.registry import skopeo
lazy from nomad_testkit.provision.terraform import tool
lazy from nomad_testkit.provision.terraform.config.module_tree import SUFFIXES
lazy from nomad_testkit.provision.terraform.example import TerraformExample
lazy from nomad_testkit.targets.embedded.requirements import isolation

_LOAD_BALANCER = re.compile(r'"aws_(a?lb|elb)"|terraform-aws-modules/(alb|elb)/')
_CONTAINERS = re.compile(r'"?driver"?\s*[=:]\s*"(docker|podman)"', re.IGNORECASE)


def project_needs(settings: Settings, ini: IniFiles, progress: Progress) -> list[Requirement]:
    """Check Packer, Ansible, OpenTofu, and on the embedded target what egress and source images need."""
    templates = list(dict.fromkeys(recipe.template for recipe in Recipe.every(ini).values() if recipe.template))
    template = next(iter(templates), None)
    folder = _configuration(ini)
    what = "packer (`nomad-testkit ami build`, and tests of AMIs)"
    needs = [
        choice.requirement(what, template or default_template(), progress, optional=template is None),
        tool.requirement(settings.terraform, folder or Path(), progress, optional=not (folder or settings.terraform)),
        programs.requirement("ssh", purpose="`nomad-testkit ssh`", optional=True),
    ]
    for path in templates:
        needs += [one for one in _for_ansible(path) if one not in needs]
    if settings.target == "embedded":
        needs.append(programs.requirement("slirp4netns", purpose="egress", optional=not settings.has_internet))
        disk_tools = [name for name in source_images.PROGRAMS if name not in programs.NEEDED]
        imports = _imports_images(settings, template)
        needs += [programs.requirement(name, purpose="source images", optional=not imports) for name in disk_tools]
        if (templates or settings.ami or settings.amis or settings.source_images) and not settings.trust_images:
            needs += _trust()
    return needs


def _trust() -> list[Requirement]:
    """Require a consent if this machine is not safe from the project's own images."""
    found = isolation(Cache().root)
    return [replace(found, what="a consent to boot your own images", optional=False)] if found.state == MISSING else []


def on_demand_in_use(settings: Settings, ini: IniFiles) -> set[str]:
    """Return the packages that are installed at first use, and that the project will use."""
    folder = _configuration(ini)
    sources = [file for suffix in SUFFIXES for file in folder.rglob(f"*{suffix}")] if folder else []
    used = ["haproxy"] if any(_has(file, _LOAD_BALANCER) for file in sources) else []
    jobs = (file for path in settings.jobs for file in (path.rglob("*") if path.is_dir() else [path]))
    used += skopeo.PROGRAMS if any(_has(file, _CONTAINERS) for file in jobs) else ()
    return {programs.PACKAGES[name] for name in used}


def _imports_images(settings: Settings, template: Path | None) -> bool:
    lines = [SourceLine.parse(line) for line in settings.source_images]
    if settings.source_mirror == NO_DOWNLOADS:
        return any(line.is_local for line in lines)
    return template is not None or bool(lines)


def _for_ansible(path: Path) -> list[Requirement]:

    template = Template(path)
    try:
        return Ansible.of(Outline.read(template.argument(FIRST_WITH_PLUGINS)), template).requirements()
    except TestkitError:  # the row of Packer, or the build, reports a template that cannot be read
        return []


def _configuration(ini: IniFiles) -> Path | None:
    """Return the directory of the project's infrastructure if it is in Terraform."""
    named, file = ini.get("nomad_infrastructure")
    given = os.environ.get(f"{ENV_PREFIX}INFRASTRUCTURE") or os.environ.get(f"{ENV_PREFIX}EXAMPLE")
    folders = [Path(given)] if given else [file.parent / one for one in named]
    return next((folder for folder in folders if folder.is_dir() and TerraformExample.files_in(folder)), None)


def _has(file: Path, pattern: re.Pattern[str]) -> bool:
    try:
        return pattern.search(file.read_text(errors="replace")) is not None
    except OSError:
        return False
