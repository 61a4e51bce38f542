"""What the commands of a template tell: whether they need the internet, and what the `ami` suite will find."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from nomad_testkit.amis.inspection.defects import MACHINE_ID, PACKER_KEY, Defect
from nomad_testkit.amis.inspection.remedies import template_lines, waiver_lines
from nomad_testkit.amis.packer.outline import Build
from nomad_testkit.audit.waivers import is_waived, parse_waivers
from nomad_testkit.errors import SettingsError
from nomad_testkit.onboarding.obstacles.review import Remedy, Review
from nomad_testkit.onboarding.repository.files import LARGEST, folders, text_of
from nomad_testkit.onboarding.repository.reading import ReadTemplate
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import WAIVERS

_NO_AGENT = "ami-no-agent"
_FOUND = {
    PACKER_KEY: "Packer's temporary SSH key stays authorized",
    MACHINE_ID: "all hosts get the same machine id",
    _NO_AGENT: "no provisioner installs Nomad or Consul",
}
_SEAL = "seal_image.py"
_REMOVES = (
    r"(?:\b(?:rm|truncate|shred|unlink|tee|ln|cp|dd|sed|find|for)\b[^\n;|&]*|>\s*\S*|\b(?:path|dest):.*|^\s*-\s+\S*)"
)
"""What comes before the path of a file that a shell command or an Ansible task empties or removes."""
_RESETS_ID = re.compile(rf"(?m){_REMOVES}etc/machine-id|cloud-init clean\b.*--machine-id")
_CLEARS_KEYS = re.compile(rf"(?m){_REMOVES}(?:authorized_keys|/\.ssh(?:/\*?)?(?![\w/*]))[^\n]*")
_INSTALLS = re.compile(r"\b(?:apt-get|apt|yum|dnf|pip3?)\b[^\n;|&]*\b(?:install|update|upgrade)\b|\bgit clone\b")
_DOWNLOADS = re.compile(r"\b(?:curl|wget)\b.*?https?://(?!localhost|127\.|169\.254\.)([\w.-]+)")


def check_image(review: Review, read: ReadTemplate, build: Build, settings: Settings) -> None:
    """Check the commands of one build."""
    if read.outline.unread:
        return
    texts = list(_commands(read, build))
    commands = re.sub(r"(?m)(^|\s)(#|// ).*$", "", "\n".join(filter(None, texts))).replace("\\\n", " ")
    _check_egress(review, commands, settings, is_bundled="host_scripts" in read.outline.defaults)
    rules = [] if _SEAL in commands else list(_left_behind(read, build, commands))
    source = read.source(build)
    if not read.steps(build) and source and source.owners and "self" not in source.owners:
        rules.append(_NO_AGENT)
    if not (rules := [rule for rule in rules if not _is_waived(review, rule)]):
        return
    template = review.path(read.outline.argument)
    if None in texts:
        found = " and ".join(_FOUND[rule] for rule in rules)
        review.note(f"{template} runs a script that cannot be read; unless it cleans up, {found}, and the night fails")
        return
    remedies = []
    for rule in rules:
        for place, line in template_lines(rule, read.outline.argument):
            action = f"in {template}, {place}"
            if rule == PACKER_KEY:
                action += f" ({build.blocks[0].place})"
            remedies.append(Remedy(action, [line]))
    if _NO_AGENT in rules:
        remedies.append(Remedy("add a provisioner that installs an agent"))
    waivers = waiver_lines(Defect(rule, "").finding() for rule in rules)
    remedies.append(review.setting(WAIVERS, *waivers, action="or, to accept the image as it is, {}"))
    listed = "".join(f"\n- {rule}: {_FOUND[rule]}" for rule in rules)
    review.add("ami-suite", f"the AMI of {template} will fail its tests, so no rollout will run:{listed}", *remedies)


def _left_behind(read: ReadTemplate, build: Build, commands: str) -> Iterator[str]:
    removals = " ".join(_CLEARS_KEYS.findall(commands))
    # cloud-init gives the key to root too.
    of_all = re.search(r"root\b|\bfind\b|\$\{?(?!HOME|USER)\w", removals)
    cleared = build.value("ssh_clear_authorized_keys")
    is_off = cleared is None or str(read.text(cleared)).lower() in ("false", "0", "")
    if is_off and not of_all:
        yield PACKER_KEY
    if not _RESETS_ID.search(commands):
        yield MACHINE_ID


def _check_egress(review: Review, commands: str, settings: Settings, *, is_bundled: bool) -> None:
    if settings.target != "embedded" or settings.egress or is_bundled:
        return
    sites = set(_DOWNLOADS.findall(commands)) - ({"releases.hashicorp.com"} if settings.cached_releases else set())
    if sites or _INSTALLS.search(commands):
        what = f"the template downloads {'from ' + ', '.join(sorted(sites)) if sites else 'packages'}"
        review.add("egress", f"{what}, and hosts have no internet access", review.setting("nomad_egress", "true"))


def _is_waived(review: Review, rule: str) -> bool:
    for line in review.ini.get(WAIVERS)[0]:
        with suppress(SettingsError):  # of another rule, or listed as an obstacle
            if is_waived(parse_waivers([line], [rule], WAIVERS), rule, "", {}):
                return True
    return False


def _commands(read: ReadTemplate, build: Build) -> Iterator[str | None]:
    """Yield the commands and scripts that a build runs, and None for each that cannot be read.

    An uploaded file counts once a command names it: a template may upload its whole repository.
    """
    run: list[str | None] = []
    uploads: list[Path] = []
    for step, block in read.steps(build):
        if step.type == "shell-local":
            continue
        inline = block.value("inline")
        if not isinstance(inline, list):
            inline = [inline] if inline else []
        for item in inline:
            run += [text or str(item) for text in read.texts(item)]
        for key in ("script", "scripts", "playbook_file", "playbook_files"):
            for text in read.texts(block.value(key)):
                run.append(_script(read.cwd / text) if text else None)
                if text and key.startswith("playbook"):
                    run += [_script(file) for file in _files((read.cwd / text).parent) if "tasks" in file.parts]
        for text in filter(None, (*read.texts(block.value("source")), *read.texts(block.value("sources")))):
            uploads += _files(read.cwd / text)
            if (read.cwd / text).name not in (renamed := str(block.value("destination"))) and renamed[-1] != "/":
                # It is run under its new name.
                is_run = any(Path(renamed).name in one.text("inline") for _, one in read.steps(build))
                if is_run and os.path.isfile(read.cwd / text):  # noqa: PTH113
                    run.append(_script(read.cwd / text))
    while run:
        yield (text := run.pop())
        words = set(re.findall(r"[\w.-]+", text or ""))
        run += [_script(file) or "" for file in uploads if file.name in words]
        uploads = [file for file in uploads if file.name not in words]


def _files(path: Path) -> list[Path]:
    if not os.path.isdir(path):  # noqa: PTH112 - it never raises
        return [path]
    return [folder / name for folder in folders(path) for name in next(os.walk(folder), ("", [], []))[2]]


def _script(file: Path) -> str | None:
    with suppress(OSError):
        return text_of(file) if file.stat().st_size <= LARGEST else None
    return None
