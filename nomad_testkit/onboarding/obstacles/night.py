"""Check everything that a night needs, under a repository's settings."""

import os
from dataclasses import replace
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.amis.inspection.defects import RULES
from nomad_testkit.amis.packer.ansible import PLAYBOOK
from nomad_testkit.audit import rules
from nomad_testkit.audit.waivers import parse_waivers
from nomad_testkit.ec2 import handle
from nomad_testkit.errors import MISSING, Requirement, TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.onboarding.obstacles.ami_sets import check_ami_sets
from nomad_testkit.onboarding.obstacles.configuration import check_configuration
from nomad_testkit.onboarding.obstacles.declared_cluster import check_declared_cluster
from nomad_testkit.onboarding.obstacles.image_sizes import check_image_sizes
from nomad_testkit.onboarding.obstacles.jobs import check_acls, check_jobs
from nomad_testkit.onboarding.obstacles.placeholders import check_placeholders
from nomad_testkit.onboarding.obstacles.review import Remedy, Review, safe
from nomad_testkit.onboarding.obstacles.sources import check_sources
from nomad_testkit.onboarding.obstacles.template import check_template
from nomad_testkit.onboarding.obstacles.workspaces import check_workspace
from nomad_testkit.onboarding.project_needs import project_needs
from nomad_testkit.onboarding.repository.builds import ami_architecture
from nomad_testkit.onboarding.repository.reading import this_architecture
from nomad_testkit.provision.terraform.settings import with_region, with_sensitive
from nomad_testkit.settings import Settings, empty_variables, mistyped_variables, refuse_mistakes
from nomad_testkit.settings.ini_files import WAIVERS, IniFiles, conftests, refuse_foreign


def review_night(root: Path, progress: Progress) -> Review:
    """List what will stop a night in a folder. Never raise."""
    review = Review(root, IniFiles({}), progress=progress)
    try:
        review.ini = IniFiles.find(root)
        refuse_foreign(review.ini.files, root)
        refuse_mistakes([*review.ini.mistyped(root), *mistyped_variables(os.environ), *empty_variables(os.environ, {})])
        settings = with_sensitive(review.ini.settings({}, os.environ))
    except (TestkitError, OSError) as error:
        review.add("settings", str(error))
        review.note("not checked: the template and the configuration, until the settings can be used")
        return review
    with review.checking("workspace", "the configuration's workspaces"):
        settings = replace(settings, workspace=check_workspace(review, settings))
    settings = with_region(settings)
    review.architecture = ami_architecture(root, review.ini, settings)
    for kind, subject, check in (
        ("settings", "the waivers", _check_waivers),
        ("settings", "the template", check_template),
        ("settings", "the source images", check_sources),
        ("configuration", "the configuration", check_configuration),
        ("ami-set", "the places of the AMIs", check_ami_sets),
        ("size", "the AMI's number of servers", check_image_sizes),
        ("acls", "the ACLs", check_acls),
        ("settings", "the jobs", check_jobs),
        ("configuration", "the declared clients", check_declared_cluster),
        ("settings", "the placeholders", check_placeholders),
        ("outside", "the consents", _check_consents),
        ("machine", "this machine", _check_machine),
    ):
        with review.checking(kind, subject):
            if not (check is check_template and (settings.ami or settings.amis)):  # then nothing is built
                check(review, settings)
    review.validated = [safe(line) for line in dict.fromkeys(review.validated)]
    review.unvalidated = [safe(line) for line in dict.fromkeys(review.unvalidated)]
    return review


def _check_waivers(review: Review, settings: Settings) -> None:
    lines, file = review.ini.get(WAIVERS)
    if conftests(review.root, review.root):  # which may add rules, and are not run
        lines = [line for line in lines if line.startswith("ami-")]
    if lines:
        parse_waivers(lines, [*RULES, *(one.id for one in rules())], f"{WAIVERS} in {file.name}")


def _check_consents(review: Review, settings: Settings) -> None:
    if settings.egress and settings.jobs and settings.target == "embedded":
        review.note("nomad_egress lets the jobs reach the internet; a build needs only nomad_provisioning_egress")
    allowed = settings.allow_outside or ()
    if refused := {name: place for name, place in review.outside.items() if name not in allowed}:
        listed = "".join(f"\n- {name}: {place}" for name, place in refused.items())
        action = "remove them, or let each night run them for real; {}"
        remedy = review.setting("nomad_allow_outside", ",".join(sorted({*allowed, *refused})), action=action)
        what = "a night refuses what can act outside the test, with your credentials and on this machine:"
        review.add("outside", what + listed, remedy)


def missing_programs(settings: Settings, ini: IniFiles) -> list[Requirement]:
    """List what this machine is missing. Unlike `doctor`, this does not verify the cache or ask release sites."""
    needs = [*map(programs.requirement, programs.NEEDED), *handle.preflight(), *project_needs(settings, ini, print)]
    # The template's check reports a Packer that does not fit, and a missing Ansible.
    needs = [one for one in needs if not one.what.startswith(("packer", PLAYBOOK))]
    missing = [one for one in needs if one.state == MISSING and not one.optional]
    return list(dict.fromkeys(missing))


def _check_machine(review: Review, settings: Settings) -> None:
    if settings.target != "embedded":
        review.note("not checked: the AWS account; `nomad-testkit doctor --target aws` checks it")
        return
    is_listed = any(one.kind == "architecture" for one in review.obstacles)
    if review.architecture not in ("", this_architecture()) and not is_listed:
        review.note(
            f"the hosts are for {review.architecture}, and embedded ones have this machine's {os.uname().machine}: "
            "here, a stand-in boots in place of their AMI, and their own binaries do not run"
        )
    if missing := missing_programs(settings, review.ini):
        listed = "".join(f"\n- {one.what}" + ("" if one.package else f": {one.remedy}") for one in missing)
        remedy = Remedy("run as root; the workflow does that by itself", ["nomad-testkit doctor --fix"])
        review.add("machine", f"this machine is missing:{listed}", remedy)
