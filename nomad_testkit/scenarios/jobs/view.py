"""Record a project's jobs as their files have them. Nothing is submitted."""

import os
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.owners import without_owners
from nomad_testkit.baseline.record import Facts, Group, Value
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.views.job_facts import JobFacts
from nomad_testkit.baseline.views.job_services import REGISTERS, service_facts, stored
from nomad_testkit.baseline.views.jobs import ADDRESS, FILE, UNPARSED, section_of
from nomad_testkit.baseline.views.resources import RESOURCE
from nomad_testkit.baseline.wording import checksum, without_run_id
from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.files.git.command import Clone, repository_of
from nomad_testkit.files.git.secret_files import decrypted_files
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.jobs.files import read_source, read_text
from nomad_testkit.provision.terraform.config.job_resources import stand_in_address
from nomad_testkit.provision.terraform.rendered.deployment import rendered
from nomad_testkit.redaction.safe_code import words_in
from nomad_testkit.runs.run import Run
from nomad_testkit.scenarios.jobs.selection import DIGITS
from nomad_testkit.scenarios.jobs.sources import JobFile
from nomad_testkit.scenarios.jobs.submission import Submission
from nomad_testkit.scenarios.jobs.unprovided import in_consul
from nomad_testkit.targets.base import as_target
lazy from nomad_testkit.cluster.cluster import Cluster


def job_view(cluster: Cluster, jobs: Sequence[JobFile]) -> Group:
    """Return the one group of the view JOB_SPECS. Raise TestkitError."""
    if not jobs:
        return Group({})
    deployment = None
    if any(job.rendered for job in jobs) and cluster.has("ec2"):
        deployment = rendered(Run.find(cluster.run_id), as_target(cluster.target))
    top = repository_of(Path.cwd()) or Path.cwd()

    def of_a_file(text: str) -> str:
        return without_run_id(text).replace(f"{top}/", "./")  # a review's base is in another directory

    def of_a_resource(text: str) -> str:
        return of_a_file(without_owners(deployment.general(text)) if deployment else text)

    public = _public_files(top)
    sections: dict[str, Facts] = {}
    for job in jobs:
        general = of_a_resource if job.is_resource else of_a_file
        section = section_of(general(Submission(cluster, job).name))
        if section not in sections:  # of two with one id, the first is judged
            sections[section] = _facts(cluster, job, public, general)
    return Group(sections, context={"the hosts": {REGISTERS: stored(in_consul(cluster), of_a_file)}})


def _facts(cluster: Cluster, job: JobFile, public: Collection[Path], general: General) -> Facts:
    facts: dict[str, Value] = {ADDRESS: general(job.path)} if job.is_resource else {FILE: os.path.relpath(job.file)}
    if job.spec is None:
        text = ""
        with suppress(UsageError):  # the text of a template still shows what it looks up
            text = read_source(job.source).text
            task = {"Name": "", "Templates": [{"EmbeddedTmpl": text}]}
            facts |= service_facts({"ID": "", "TaskGroups": [{"Name": "", "Tasks": [task]}]}, general)
        return {**facts, UNPARSED: checksum(general(text), DIGITS)}
    file = job.template if job.is_resource else job.file
    maker = JobFacts(words_in(read_text(file)) if file else set(), bool(file and file.resolve() in public), general)
    return {**maker.of(job.parsed(cluster, with_defaults=False)), **service_facts(job.spec, general), **facts}


def _public_files(top: Path) -> set[Path]:
    """Return the files that git neither ignores nor encrypts. An ignored job may have been rendered with secrets."""
    with suppress(TestkitError, OSError), scratch_folder() as scratch:
        clone = Clone(top)
        if not ((top / ".git").is_file() or (top / ".git/HEAD").exists()):  # the copy of a review's base
            Clone(scratch).git("init", "--quiet")
            clone = clone.having(GIT_DIR=scratch / ".git", GIT_WORK_TREE=top)
        encrypted = decrypted_files(top)
        names = clone.git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
        return {top / name for name in names} - encrypted
    return set()


def without_stand_ins(differences: Sequence[Difference], view: Group) -> list[Difference]:
    """Leave out the changes of each `nomad_job` whose job has changes of its own, which describe the same edit."""
    addresses = [view.sections.get(one.section, {}).get(ADDRESS) for one in differences]
    repeated = {f"{RESOURCE} {stand_in_address(str(address))}" for address in addresses if address}
    return [one for one in differences if one.is_loss or one.section not in repeated]
