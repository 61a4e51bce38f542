"""Write nomad_sources into the settings of a first `init`."""

import logging

from nomad_testkit.amis.sources import imported_for
from nomad_testkit.downloads.source_images.proposal import Proposal
from nomad_testkit.onboarding.obstacles.review import safe
from nomad_testkit.onboarding.repository.settings import RepositorySettings
from nomad_testkit.onboarding.repository.sources import find_sources
from nomad_testkit.settings.source_lines import KEY, source_line

logger = logging.getLogger(__name__)


def choose_sources(found: RepositorySettings) -> None:
    """Add a line for each image that only AWS has, and whose system the repository reveals. Never raise."""
    try:
        proposals = _proposals(found)
    except Exception:  # any file may be in a repository; the review reports the same error
        logger.debug("no source images were proposed", exc_info=True)
        return
    if proposals:
        found.lines += [
            "# What boots for an AMI that only AWS has: AMI = SYSTEM, or AMI = URL sha256:CHECKSUM",
            f"{KEY} =",
        ]
    for one in proposals:
        mapped = f"{KEY} maps {one.line.ami} to {one.line.system}"
        if one.line.is_guess:
            found.lines.append(f"    # A guess from {one.basis}: check the system, then remove the word guess.")
            found.notes.append(f"{mapped}, which is a guess from {one.basis}; check it")
        else:
            found.notes.append(f"{mapped}, according to {one.basis}")
        found.lines.append(f"    {one.line}")


def _proposals(found: RepositorySettings) -> list[Proposal]:
    ini, settings = found.read()
    proposals: dict[str, Proposal] = {}
    for source in find_sources(found.root, ini, settings):
        # A line would displace the real disk that the user has imported.
        if (one := source.proposal) and not imported_for(source.lookup):
            text = source_line(str(one.line))
            if text.isprintable() and safe(text) == text:
                proposals.setdefault(one.line.ami, one)
    return list(proposals.values())
