"""What a project's jobs need, and without which a night skips them or cannot submit them."""

import os
import re
from contextlib import suppress
from pathlib import Path

from nomad_testkit.errors import UsageError
from nomad_testkit.hcl.syntax import source_of
from nomad_testkit.hcl.variables import Declaration
from nomad_testkit.jobs.files import check_var_files, read_source, shared_variables, unset_variables
from nomad_testkit.jobs.lookups import Datum, data_read_by, templates_of
from nomad_testkit.jobs.search import files_among, is_job_file, job_files
from nomad_testkit.jobs.specifications import specifications
from nomad_testkit.jobs.templates import template_kind
from nomad_testkit.onboarding.ci.layout import Layout
from nomad_testkit.onboarding.obstacles.review import TO_FILL_IN, Remedy, Review
from nomad_testkit.onboarding.repository.commands import script_text, without_comments
from nomad_testkit.onboarding.repository.host_files import files_of_configuration, files_of_templates
from nomad_testkit.onboarding.repository.job_var_files import JOB_VAR_FILE
from nomad_testkit.onboarding.repository.jobs import FoundJobs
from nomad_testkit.onboarding.repository.var_files import is_ignored
from nomad_testkit.onboarding.values.shapes import Shape
from nomad_testkit.redaction import is_secret_name
from nomad_testkit.settings import Settings
from nomad_testkit.words import counted

_NOMADS_ACLS = re.compile(
    r"""\bacl\\?"?\s*[=:]?\s*\{(?P<body>[^{}]*?\benabled\\?"?\s*[=:]\s*\\?"?true[^{}]*)|(?<!\S)--?(acl-enabled|enable-acls?)\b"""
)
_OF_CONSUL = re.compile(r"default_policy|down_policy|enable_token_persistence|tokens")
_BOOTSTRAPS = re.compile(r"(?<!consul )\bacl[ \"',]+bootstrap|4646/v1/acl/bootstrap|nomad_acl_bootstrap")


def check_jobs(review: Review, settings: Settings) -> None:
    """Check the job files of the settings, as the suites read them."""
    paths = job_files(settings.jobs)
    _check_var_files(review, settings, paths)
    unset: dict[Path, list[Declaration]] = {}
    read: dict[Datum, list[Path]] = {}
    _check_readable(review, paths)
    for path in paths:
        with suppress(UsageError):  # it is listed already
            source = read_source(path)
            if template_kind(source.text, path):
                continue
            if names := unset_variables(source, shared_variables(path, settings.job_var_file, paths), os.environ):
                unset[path] = names
            for datum in data_read_by(templates_of(source)):
                read.setdefault(datum, []).append(path)
    if unset:
        _add_variables(review, unset)
    provided = {(one.namespace, one.name) for one in specifications(files_among(settings.jobs)) if one.items}
    absent = {datum: jobs for datum, jobs in read.items() if (datum.namespace, datum.path) not in provided}
    if absent and not settings.job_placeholders:
        _add_data(review, absent, settings)


def check_acls(review: Review, settings: Settings) -> None:
    """Check that a night can get a token, if the servers' files enable Nomad's ACLs."""
    configured = files_of_configuration(settings)
    if not configured or settings.bootstrap_acls or "nomad_token" in settings.credential:
        return
    files = configured | files_of_templates(review.root, review.ini)
    texts = {file: without_comments([text]) for file, text in files.items()}
    if not (enabling := [file for file, text in texts.items() if _enables_acls(file, text)]):
        return
    place = review.path(enabling[0].resolve())
    if bootstrapping := [file for file, text in texts.items() if _BOOTSTRAPS.search(text)]:
        review.note(
            f"{place} enables Nomad's ACLs, and {review.path(bootstrapping[0].resolve())} bootstraps them. A night "
            "searches the state, the servers and Consul for the token; nomad_credential names any other source"
        )
        return
    review.add(
        "acls",
        f"{place} enables Nomad's ACLs, and nothing bootstraps them: a night needs a token for its checks and jobs",
        review.known(
            "nomad_bootstrap_acls",
            "true",
            since="nothing else bootstraps the ACLs",
            action="let the night bootstrap its own cluster; {}",
        ),
        Remedy("or name the token's source in nomad_credential, such as nomad_token=output:NAME"),
    )


def _check_readable(review: Review, jobs: list[Path]) -> None:
    for path in jobs:
        try:
            source = read_source(path)
            if not template_kind(source.text, path):
                source.json()
        except UsageError as error:
            review.add("job-invalid", str(error).replace(str(path), review.path(path)))


def _check_var_files(review: Review, settings: Settings, jobs: list[Path]) -> None:
    """CI has neither this shell's environment nor the files that git ignores."""
    try:
        check_var_files(settings.job_var_file, jobs)
    except UsageError as error:
        review.add("var-file", str(error))
    written = [file.resolve() for file in review.ini.paths(JOB_VAR_FILE)]
    top = Layout.of(review.root).top
    for file in map(Path.resolve, settings.job_var_file):
        if not file.is_relative_to(top) or is_ignored(file):
            what = f"CI does not have the var file {review.path(file)}, which is outside the repository or ignored"
            review.add("var-file", what, Remedy(f"commit a file with values for tests, and name it in {JOB_VAR_FILE}"))
        elif file not in written:
            what = f"only this shell's environment names the var file {review.path(file)}, so CI does not use it"
            review.add("var-file", what, review.setting(JOB_VAR_FILE, review.path(file)))


def _add_variables(review: Review, unset: dict[Path, list[Declaration]]) -> None:
    variables = {one.name: one for declared in unset.values() for one in declared}
    secret = [name for name in variables if is_secret_name(name) and re.fullmatch(r"\w+", name, re.ASCII)]
    remedies = []
    if plain := [one for name, one in variables.items() if name not in secret]:
        file = review.root / "nightly-jobs.vars.hcl"
        lines = [f"{one.name} = {source_of(_placeholder(one))}" for one in plain]
        action = f"{'add to' if review.will_exist(file) else 'create'} {review.path(file)}, and check the values"
        remedies.append(Remedy(action, lines))
        if file.resolve() not in map(Path.resolve, review.var_files(JOB_VAR_FILE)):
            remedies.append(review.setting(JOB_VAR_FILE, review.path(file), action="and {}"))
    if secret:
        exports = [f"export NOMAD_VAR_{name}={TO_FILL_IN}" for name in secret]
        remedies.append(Remedy("set the secret ones in the environment, here and in CI, to values for tests", exports))
    found = FoundJobs.find(review.root).var_files
    missing = {(job, variable.name) for job, declared in unset.items() for variable in declared}
    for file, assigned in found.sets.items():
        if missing <= assigned and file not in found.unusable:
            action = "or use the file that has them all, unless it is for production; {}"
            remedies.append(review.setting(JOB_VAR_FILE, review.path(file), action=action))
            break
    listed = "".join(f"\n- {review.path(job)}: {', '.join(one.name for one in unset[job])}" for job in unset)
    what = f"a night skips {counted(len(unset), 'job')} with variables that have no value:{listed}"
    review.add("job-variables", what, *remedies)


def _placeholder(variable: Declaration) -> object:
    if variable.name in ("datacenter", "datacenters", "namespace", "region", "node_pool"):
        value = {"namespace": "default", "node_pool": "default", "region": "global"}.get(variable.name, "dc1")
        return [value] if Shape.of(variable.type).kind == "list" else value
    return _of_shape(Shape.of(variable.type))


def _of_shape(shape: Shape) -> object:
    if shape.kind in ("object", "tuple"):
        values = {name: _of_shape(part) for name, part in shape.parts.items()}
        return values if shape.kind == "object" else list(values.values())
    return {"number": 1, "bool": False, "list": [], "map": {}}.get(shape.kind, TO_FILL_IN)


def _add_data(review: Review, absent: dict[Datum, list[Path]], settings: Settings) -> None:
    script = script_text(settings.job_pre_script) or "" if settings.job_pre_script else ""
    fixtures = script_text(review.root / "conftest.py") or ""
    of_hosts = files_of_configuration(settings) | files_of_templates(review.root, review.ini)
    seeding = without_comments(text for file, text in of_hosts.items() if not is_job_file(file))
    absent = {one: jobs for one, jobs in absent.items() if one.path not in script + fixtures}
    described = {datum: f"{datum} ({', '.join(map(review.path, jobs))})" for datum, jobs in absent.items()}
    may_compute_paths = bool(script) or "nomad_vault" in fixtures
    likely = [one for one in absent if may_compute_paths or _has_path(seeding, one.path)]
    if likely:
        names = "; ".join(described[one] for one in likely)
        review.note(f"unless your scripts provide these, a night skips the jobs that read them: {names}")
    absent = {one: jobs for one, jobs in absent.items() if one not in likely}
    if not absent:
        return
    listed = [described[one] for one in absent]
    since = "a new cluster does not have what the jobs' templates read; each gets the value 1"
    remedies = [
        review.known("nomad_job_placeholders", "true", since=since, action="let a night give each the value 1; {}")
    ]
    if lines := [one.remedy for one in absent if one.kind != "secret"]:
        remedies.append(Remedy("or write values for tests in a script, and name it in nomad_job_pre_script", lines))
    if lines := [one.remedy for one in absent if one.kind == "secret"]:
        remedies.append(Remedy("or write secrets for tests in the fixture nomad_vault", lines))
    what = "a new cluster is empty, and a night skips the jobs whose templates read these:"
    review.add("job-data", what + "".join(f"\n- {line}" for line in listed), *remedies)


def _has_path(text: str, path: str) -> bool:
    """A path may follow that of an API, but is no part of a longer name."""
    return bool(re.search(rf"(?<![\w.-]){re.escape(path)}(?![\w.-])", text))


def _enables_acls(file: Path, text: str) -> bool:
    """Return whether a file enables the ACLs of Nomad; Consul's block has the same name."""
    if "consul" in file.name and "nomad" not in file.name and "nomad" not in text:
        return False
    text = re.sub(r"[$%]\{[^{}]*\}", " ", text)  # the braces of a template
    return any(not _OF_CONSUL.search(found["body"] or "") for found in _NOMADS_ACLS.finditer(text))
