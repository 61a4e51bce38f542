"""Whether the embedded EC2 can get and boot each image that a night starts from."""

from dataclasses import replace

from nomad_testkit.amis.sources import imported_for, is_known, needs_download
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.mapping import key_of, line_for, matches, source_lines
from nomad_testkit.downloads.source_images.proposal import disk_line
from nomad_testkit.ec2.machines import old_systemd
from nomad_testkit.errors import TestkitError, did_you_mean
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.onboarding.obstacles.review import Remedy, Review, safe
from nomad_testkit.onboarding.obstacles.template import easier_build
from nomad_testkit.onboarding.repository.sources import FoundSource, find_sources
from nomad_testkit.settings import Settings
from nomad_testkit.settings.source_lines import KEY, SourceLine
from nomad_testkit.targets.embedded.source_images import ambiguous
from nomad_testkit.targets.embedded.vendor_images import stored_disk


def check_sources(review: Review, settings: Settings) -> None:
    """Check the images of the templates and of the configuration, and the lines of nomad_sources."""
    if settings.target != "embedded":
        return
    lines, found = source_lines(settings), find_sources(review.root, review.ini, settings)
    for source in (one for one in found if one.is_booted):
        if line := line_for(source.lookup, lines):
            _check_line(review, source, line, settings)
        elif imported_for(source.lookup):
            review.note(f"an image that only this machine has answers {source.lookup}; for CI, name it in {KEY}")
        elif is_known(source.lookup):
            if wanted := catalogue.find(source.lookup):
                _check_release(review, source, wanted, settings)
            if warning := ambiguous(source.lookup):
                review.note(warning)
        elif source.has_agents:
            review.note(
                f"the kit's Debian 12 with Consul and Nomad stands in for {source.lookup} ({', '.join(source.places)}),"
                f" since no script seems to install an agent. To test the real image, set nomad_template, or add to "
                f"{KEY}: {disk_line(source.lookup)}"
            )
        elif settings.source_stand_in:
            review.note("if a source image cannot be had, Debian 12 stands in, and the verdict says so")
        else:
            _add_missing(review, source)
    for line in lines if _can_be_read(settings) else ():
        if not any(matches(line, one.lookup) for one in found):
            hint = did_you_mean(line.ami, [key_of(one.lookup) for one in found])
            review.note(f"the line {line.ami} of {KEY} matches no AMI id or lookup that is known before a run{hint}")


def _can_be_read(settings: Settings) -> bool:
    """Return whether the configuration was searched; if not, no line can be said to match nothing in it."""
    try:
        if settings.example:
            chosen_example(replace(settings, servers=None, clients=None), "")
    except TestkitError:
        return False
    return True


def _check_line(review: Review, source: FoundSource, line: SourceLine, settings: Settings) -> None:
    if line.system:
        _check_release(review, source, catalogue.Wanted(source.lookup, catalogue.systems()[line.system]), settings)
    elif disk := stored_disk(line):
        _check_systemd(review, source, line.url, old_systemd.systemd_version(disk.local().layers), settings)
    else:
        review.note(f"the first night downloads {line.url}, and checks whether this machine can boot it")


def _check_release(review: Review, source: FoundSource, wanted: catalogue.Wanted, settings: Settings) -> None:
    release = wanted.release
    _check_systemd(review, source, release.title, release.old_systemd, settings)
    if needs_download(release):
        review.note(
            f"the first {'build' if source.template else 'night'} downloads {release.title} from "
            f"{release.url(wanted.serial)}. Without access to that site, set nomad_source_mirror, or name a copy of "
            f"the disk in {KEY}"
        )


def _check_systemd(review: Review, source: FoundSource, title: str, version: int | None, settings: Settings) -> None:
    why = old_systemd.why_unbootable(title, version)
    if why and settings.source_stand_in:
        review.note(f"{why}; Debian 12 stands in, and the verdict says so")
    elif why:
        what = f"{', '.join(source.places)}: {why}"
        review.add("source-image", what, Remedy(old_systemd.REMEDY), *easier_build(review, source.template))
    elif old_systemd.needs_cgroups_v1(version):
        review.note(f"the systemd {version} of {title} needs cgroups v1; this machine has them, most CI runners do not")


def _add_missing(review: Review, source: FoundSource) -> None:
    if proposal := source.proposal:
        how = "a guess from" if proposal.line.is_guess else "according to"
        action = f"name its system ({how} {safe(proposal.basis)}), or instead its disk as URL sha256:CHECKSUM; {{}}"
        remedy = review.setting(KEY, str(proposal.line), action=action)
    else:
        action = (
            "name its disk, from its vendor or from `aws ec2 export-image`, or instead the nearest system that the kit "
            "knows, such as ubuntu-24.04, debian-12 or amazon-linux-2023; {}"
        )
        remedy = review.setting(KEY, disk_line(source.lookup), action=action)
    action = "or let Debian 12 stand in, which does not test your distribution; {}"
    stand_in = review.setting("nomad_source_stand_in", "true", action=action)
    what = f"{', '.join(source.places)}: the embedded EC2 has no source AMI for {source.lookup}"
    review.add("source-image", what, remedy, stand_in, *easier_build(review, source.template))
