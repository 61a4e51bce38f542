"""Write the two waivers that nearly every template needs into the settings of a first `init`."""

import logging
from pathlib import Path

from nomad_testkit.amis.inspection.defects import Defect
from nomad_testkit.amis.inspection.remedies import template_lines, waiver_lines
from nomad_testkit.onboarding.obstacles.image import FOUND, left_behind
from nomad_testkit.onboarding.repository.builds import chosen_builds
from nomad_testkit.onboarding.repository.files import ini_path
from nomad_testkit.onboarding.repository.settings import RepositorySettings
from nomad_testkit.settings.ini_files import WAIVERS

logger = logging.getLogger(__name__)


def choose_waivers(found: RepositorySettings) -> None:
    """Waive Packer's key and the machine id if a template leaves them in its AMI, with the remedy. Never raise."""
    try:
        remedies = _remedies(found)
    except Exception:  # any file may be in a repository; the review reports the same error
        logger.debug("no waivers were written", exc_info=True)
        return
    if not remedies:
        return
    found.lines += [
        "# Defects of the AMI that do not stop a night. Fix the template, then delete its waiver.",
        f"{WAIVERS} =",
    ]
    for rule, lines in remedies.items():
        found.lines += [f"    # {line}" for line in lines]
        found.lines += [f"    {line}" for line in waiver_lines([Defect(rule, "").finding()])]
    waived = " and ".join(f"{rule} ({FOUND[rule]})" for rule in remedies)
    found.notes.append(f"{WAIVERS} waives {waived}; each report still lists that, and the settings have the remedy")


def _remedies(found: RepositorySettings) -> dict[str, list[str]]:
    templates: dict[str, dict[Path, None]] = {}
    for read, build in chosen_builds(found.root, found.read()[0]):
        for rule in left_behind(read, build):
            templates.setdefault(rule, {})[read.outline.argument] = None
    return {
        rule: [
            f"In {ini_path(path, found.root)}, {place}: {line}"
            for path in paths
            for place, line in template_lines(rule, path)
        ]
        for rule, paths in templates.items()
    }
