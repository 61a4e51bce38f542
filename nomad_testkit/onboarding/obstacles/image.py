"""What the commands of a template tell: whether they need the internet, and what the `ami` suite will find."""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from nomad_testkit.amis.inspection.defects import MACHINE_ID, PACKER_KEY, Defect
from nomad_testkit.amis.inspection.remedies import template_lines, waiver_lines
from nomad_testkit.amis.packer.outline import Build
from nomad_testkit.amis.sources import is_known
from nomad_testkit.audit.waivers import is_waived, parse_waivers
from nomad_testkit.downloads.source_images.mapping import line_for, source_lines
from nomad_testkit.errors import SettingsError, UsageError
from nomad_testkit.onboarding.obstacles.review import Remedy, Review
from nomad_testkit.onboarding.repository.commands import commands_of, files_in, without_comments
from nomad_testkit.onboarding.repository.reading import ReadTemplate
from nomad_testkit.results.acceptances import utc_today
from nomad_testkit.results.accepted_file import accepted_file, read_accepted
from nomad_testkit.results.result import FINDING, id_of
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
_ONLY_PREPARES = re.compile(r"\b(?:mkdir|useradd|groupadd|adduser|chown)\b[^\n;|&]*")
_MAY_INSTALL = re.compile(
    r"(?i)nomad|consul|hashi|\$\{(?:var|local|data)\.|\{\{|\|\s*(?:sudo\b[^|\n]*)?(?:ba)?sh\b"
    r"|\b(?:git clone|ansible|puppet|chef|salt|make|tar|s3 (?:cp|sync))\b|\b(?:curl|wget)\b.*\.sh\b|\*\.sh\b"
)
"""The name of an agent, a value that only Packer knows, or a command that gets or runs further code."""
_DOWNLOADS = re.compile(r"\b(?:curl|wget)\b.*?https?://(?!localhost|127\.|169\.254\.)([\w.-]+)")


def check_images(review: Review, builds: Sequence[tuple[ReadTemplate, Build]], settings: Settings) -> None:
    """Check the commands of a night's builds; one obstacle has the defects of all."""
    places: dict[tuple[str, Path], list[str]] = {}
    for read, build in builds:
        for rule in _predicted(review, read, build, settings):
            places.setdefault((rule, read.outline.argument), []).append(build.blocks[0].place)
    if not places:
        return
    remedies = []
    for (rule, template), sources in places.items():
        for place, line in template_lines(rule, template):
            action = f"in {review.path(template)}, {place}"
            if rule == PACKER_KEY:
                action += f" ({' and '.join(dict.fromkeys(sources))})"
            remedies.append(Remedy(action, [line]))
    rules = dict.fromkeys(rule for rule, _ in places)
    if _NO_AGENT in rules:
        remedies.append(Remedy("add a provisioner that installs an agent"))
    remedies.append(Remedy("or run the night all the same, and then `nomad-testkit accept` what it has found"))
    waivers = waiver_lines(Defect(rule, "").finding() for rule in rules)
    remedies.append(review.setting(WAIVERS, *waivers, action="or, to waive these rules, {}"))
    listed = "".join(f"\n- {rule}: {_FOUND[rule]}" for rule in rules)
    templates = " and of ".join(dict.fromkeys(review.path(template) for _, template in places))
    review.add("ami-suite", f"the AMI of {templates} will fail its tests, so no rollout will run:{listed}", *remedies)


def _predicted(review: Review, read: ReadTemplate, build: Build, settings: Settings) -> list[str]:
    """List the rules that the AMI of a build will break, unless they are waived or accepted."""
    if read.outline.unread:
        return []
    texts = list(commands_of(read, build))
    commands = without_comments(texts)
    _check_egress(review, commands, settings, is_bundled="host_scripts" in read.outline.defaults)
    rules = list(_left_behind(read, build))
    if None not in texts and _starts_plain(read, build, settings) and not _may_install_agent(read, build, commands):
        rules.append(_NO_AGENT)
    rules = [rule for rule in rules if not (_is_waived(review, rule) or _is_accepted(review, rule))]
    if rules and None in texts:
        template, found = review.path(read.outline.argument), " and ".join(_FOUND[rule] for rule in rules)
        review.note(f"{template} runs a script that cannot be read; unless it cleans up, {found}, and the night fails")
        return []
    return rules


def _starts_plain(read: ReadTemplate, build: Build, settings: Settings) -> bool:
    """Return whether the source image of a build is known to have no agent."""
    if (source := read.source(build)) is None:
        return False
    with suppress(SettingsError):  # it is listed as an obstacle
        if line := line_for(source, source_lines(settings)):
            return bool(line.system)
    return source.is_of_vendor or is_known(source)


def _may_install_agent(read: ReadTemplate, build: Build, commands: str) -> bool:
    """Return whether a build's steps mention an agent, or run something that cannot be read here."""
    steps = read.steps(build)
    if build.value("user_data") or build.value("user_data_file"):
        return True
    if any(step.type not in ("shell", "shell-local", "file") for step, _ in steps):
        return True
    texts = [_ONLY_PREPARES.sub("", commands)]
    for _, block in steps:
        texts += [f"{block.value(key)} {read.texts(block.value(key))}" for key in ("environment_vars", "env")]
        for upload in (*read.texts(block.value("source")), *read.texts(block.value("sources"))):
            if upload is None:
                return True
            texts += [str(block.value("destination")), *(file.name for file in files_in(read.cwd / upload))]
    return _MAY_INSTALL.search("\n".join(texts)) is not None


def _left_behind(read: ReadTemplate, build: Build) -> Iterator[str]:
    """Yield the rules about Packer's key and the machine id, unless a command that can be read takes care of them."""
    commands = without_comments(commands_of(read, build))
    if read.outline.unread or _SEAL in commands:
        return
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
    if settings.target != "embedded" or settings.has_internet or is_bundled:
        return
    sites = set(_DOWNLOADS.findall(commands)) - ({"releases.hashicorp.com"} if settings.cached_releases else set())
    if sites or _INSTALLS.search(commands):
        what = f"the template downloads {'from ' + ', '.join(sorted(sites)) if sites else 'packages'}"
        remedy = review.setting("nomad_provisioning_egress", "true")
        review.add("egress", f"{what}, and hosts have no internet access", remedy)


def _is_waived(review: Review, rule: str) -> bool:
    for line in review.ini.get(WAIVERS)[0]:
        with suppress(SettingsError):  # of another rule, or listed as an obstacle
            if is_waived(parse_waivers([line], [rule], WAIVERS), rule, "", {}):
                return True
    return False


def _is_accepted(review: Review, rule: str) -> bool:
    with suppress(UsageError):  # the night reports a damaged file
        entries = [one for one in read_accepted(accepted_file(review.root)) if not one.is_expired(utc_today())]
        return any(one.id == id_of(FINDING, rule) for one in entries)
    return False
