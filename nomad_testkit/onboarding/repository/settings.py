"""The settings that `init` writes for what it finds in a repository."""

import os
import shlex
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import takewhile
from pathlib import Path

import iniconfig

from nomad_testkit.amis.recipe import BUILDS
from nomad_testkit.errors import SettingsError
from nomad_testkit.files.git import repository_of
from nomad_testkit.jobs.templates import TERRAFORM
from nomad_testkit.onboarding.ci.project_files import ProjectFiles
from nomad_testkit.onboarding.obstacles.review import safe
from nomad_testkit.onboarding.repository import var_files
from nomad_testkit.onboarding.repository.clusters import environment_of_cluster, find_clusters
from nomad_testkit.onboarding.repository.environments import Environment
from nomad_testkit.onboarding.repository.files import folders, ini_path
from nomad_testkit.onboarding.repository.job_var_files import JOB_VAR_FILE, JobVarFiles
from nomad_testkit.onboarding.repository.jobs import FoundJobs
from nomad_testkit.onboarding.repository.roles import RoleBuild, find_roles
from nomad_testkit.onboarding.repository.roots import FoundRoot, more_examples
from nomad_testkit.onboarding.repository.stacks import RepositoryRoots
from nomad_testkit.onboarding.repository.templates import FoundTemplate, find_templates
from nomad_testkit.provision.terraform.ami_sets.words import named_in
from nomad_testkit.provision.terraform.settings import with_region, with_sensitive
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import KEYS, OWN_INI, REVIEW_IGNORE, IniFiles, read_keys
from nomad_testkit.words import short_list

_OTHERS = 5
"""The most alternatives that are listed."""
_MANIFESTS = ("package.json", "go.mod", "Cargo.toml", "pyproject.toml", "pom.xml", "*.gradle*", "Gemfile", "Dockerfile")


@dataclass
class RepositorySettings:
    """What was found in a repository, as lines of an ini file and as notes for the user."""

    root: Path
    example: str | None = None
    template: str | None = None
    lines: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    jobs: list[str] = field(default_factory=list)
    files: dict[Path, str] = field(default_factory=dict)
    """The text of each new file that the lines name."""
    architecture: str = ""
    """That of its AMIs, as EC2 names it; empty if it is not known."""

    @classmethod
    def find(cls, root: Path) -> RepositorySettings | None:
        """Return None without Terraform or Packer for AWS. Raise UsageError for a path that an ini file cannot have."""
        clusters = find_clusters(root)
        templates = find_templates(root, clusters[0] if clusters else root)
        if not templates and all((folder / "example.toml").exists() for folder in clusters):
            return None
        found = cls(root)
        if clusters:
            found._add_cluster(clusters)
        else:
            found.notes.append("found no Terraform for AWS: only the AMI is tested until you set nomad_infrastructure")
        if not templates:
            instead = "nothing is built, and the hosts boot the image that the configuration asks for"
            if FoundRoot(clusters[0], RepositoryRoots(root)).needs_an_ami:
                instead = "the configuration needs an AMI, so a night builds the bundled template"
            found.notes.append(f"found no Packer template for AWS: {instead}, until you set nomad_template")
        elif roles := find_roles(templates, next(iter(clusters), None), root):
            found._add_roles(roles, templates)
        else:
            found._add_template(templates)
        found.add_jobs()
        found.notes.append("the jobs cannot reach the internet, unless you set nomad_egress")
        found._suggest_ignored()
        found.lines += [
            "# The build and the hosts' user data may download. Jobs cannot reach the internet.",
            "nomad_provisioning_egress = true",
            "# This would let them, and they do real work with whatever they can reach.",
            "# nomad_egress = true",
            "# Where KVM works, as on GitHub's runners, a night would also boot the AMI's kernel.",
            "# nomad_testkit has never been run with KVM, so delete this only after your first green night.",
            "nomad_boot = false",
        ]
        return found

    @classmethod
    def existing(cls, root: Path, file: Path) -> RepositorySettings:
        """Return what the settings of a repository name already. Raise SettingsError."""
        ini = IniFiles({file: (read_keys(file) or {}).get})
        example, template = (next(iter(ini.get(key)[0]), None) for key in ("nomad_infrastructure", "nomad_template"))
        note = f"{file.name} has settings already, which apply"
        return cls(root, example, template, notes=[note], jobs=ini.get("nomad_jobs")[0])

    def text(self) -> str:
        """Return the ini file."""
        return "\n".join(["[pytest]", *self.lines, ""])

    def read(self) -> tuple[IniFiles, Settings]:
        """Return the settings that the lines so far make. Raise SettingsError."""
        file = self.root / OWN_INI
        ini = IniFiles({file: iniconfig.IniConfig(file, self.text()).sections["pytest"].get})
        return ini, with_region(with_sensitive(ini.settings({}, os.environ)))

    def set_value(self, key: str, value: str, comment: str) -> None:
        """Add a value to a repeatable setting, or replace that of any other."""
        if not KEYS[key].repeatable:
            self.lines = [line for line in self.lines if not line.startswith(f"{key} =")]
        self.add_value(key, value, comment)

    def add_value(self, key: str, value: str, comment: str = "Values for required variables.") -> None:
        """Give a repeatable setting one more value."""
        numbers = [number for number, line in enumerate(self.lines) if line.startswith(f"{key} =")]
        if numbers:
            others = takewhile(lambda line: line.startswith(" "), self.lines[numbers[0] + 1 :])
            self.lines.insert(numbers[0] + 1 + len(list(others)), f"    {value}")
        else:
            self.lines += [f"# {comment}", f"{key} = {value}"]

    def extend_line(self, key: str, name: str, word: str) -> None:
        """Append a word to the line of a setting that begins with a name."""
        numbers = range(self.lines.index(f"{key} =") + 1, len(self.lines))
        self.lines[next(one for one in numbers if shlex.split(self.lines[one])[0] == name)] += f" {word}"

    def add_jobs(self, *, are_all_it_has: bool = False) -> None:
        """Add the repository's job files and their var files."""
        found = FoundJobs.find(self.root, self.root / self.example if self.example else None)
        if are_all_it_has and not found.paths:  # an obstacle then says that none can run
            found = replace(found, paths=list(found.templates), templates={})
        self.jobs = [self._path(path) for path in found.paths]
        if self.jobs:
            self._add_list("The jobs that the suites run.", "nomad_jobs", self.jobs)
            # On declared clients, production's values reach nothing.
            self._add_job_var_files(found.var_files, any_environment=are_all_it_has)
            self.notes.append("the suites run every job of nomad_jobs; remove those that a test must not run")
        if found.in_cluster:
            names = short_list(found.in_cluster, _OTHERS)
            self.notes.append(f"Terraform renders the jobs of {self.example}, and the suites run them: {names}")
        for kind in dict.fromkeys(found.templates.values()):
            names = short_list([self._path(path) for path, one in found.templates.items() if one == kind], _OTHERS)
            unless = ", as by a nomad_job" if kind == TERRAFORM else ""
            self.notes.append(f"passed over templates of {kind}, which have to be rendered first{unless}: {names}")

    def _add_job_var_files(self, found: JobVarFiles, *, any_environment: bool) -> None:
        given: Sequence[Path] = ()
        with suppress(SettingsError):  # it is listed as an obstacle
            given = IniFiles({}).settings({}, os.environ).job_var_file
        top = repository_of(self.root) or self.root
        chosen = [file.resolve() for file in given if file.resolve().is_relative_to(top)]
        why = "as the environment variable says" if given else "chosen by the keys"
        if not given:
            chosen = found.choose(any_environment=any_environment)
            self.notes += [f"{self._path(file)} is not used: {safe(reason)}" for file, reason in found.unusable.items()]
        if paths := list(map(self._path, chosen)):
            self.lines += [f"{JOB_VAR_FILE} = {paths[0]}", *(f"    {path}" for path in paths[1:])]
            self.notes.append(f"{JOB_VAR_FILE} is {short_list(paths, _OTHERS)}, {why}; the jobs run with these values")
        self._suggest(JOB_VAR_FILE, [file for file in found.sets if file not in chosen and file not in found.unusable])

    def _add_cluster(self, clusters: Sequence[Path]) -> None:
        folder = clusters[0]
        self.example = self._path(folder)
        self.lines += ["# The cluster.", f"nomad_infrastructure = {self.example}"]
        first = FoundRoot(folder, RepositoryRoots(self.root))
        below = [root.folder for root in first.lower.values()]
        self._suggest("nomad_infrastructure", [one for one in clusters[1:] if one not in below])
        if environment_of_cluster(folder, self.root) == Environment.PRODUCTION:
            self.notes.append(
                f"{self.example} seems to be production. A night deploys a separate copy with its own state; "
                "nomad_servers and nomad_clients can make that smaller"
            )
        self._add_var_files("nomad_var_file", first.var_files, folder, first.declared)
        if lower := first.lower_lines():
            about = "Applied first; each answers the terraform_remote_state of its name."
            self._add_list(about, "nomad_remote_states", lower)
            self.notes.append(
                f"a night applies these first, and reads no real state: {', '.join(map(self._path, below))}"
            )
        if more := more_examples(first, clusters[1:]):
            about = "A night can test these too, with the same AMIs and one verdict."
            self._add_list(about, "nomad_more_examples", more, prefix="# ")
            names = short_list([line.split()[0] for line in more], _OTHERS)
            self.notes.append(f"a night can also test {names}; nomad_more_examples is left as a comment")

    def _add_template(self, templates: Sequence[FoundTemplate]) -> None:
        template = templates[0]
        self.template = self._path(template.path)
        self.lines += ["# The AMI.", f"nomad_template = {self.template}"]
        self._suggest("nomad_template", [other.path for other in templates[1:]])
        if len(builds := template.builds) > 1:
            first, *others = builds
            self.lines.append(f"nomad_template_only = {first}")
            self.lines += [f"# nomad_template_only = {build}" for build in others]
        if template.runs_in_folder(self.root):
            self.lines.append(f"nomad_template_cwd = {self._path(template.folder)}")
        files = var_files.find_var_files(template.folder, self.root, var_files.PACKER, template.variables)
        self._add_var_files("nomad_template_var_file", files, template.folder, template.variables)

    def _add_roles(self, roles: Mapping[str, RoleBuild], templates: Sequence[FoundTemplate]) -> None:
        self.template = ", ".join(dict.fromkeys(self._path(build.template.path) for build in roles.values()))
        self.lines += ["# An AMI for each role: NAME TEMPLATE [GLOB] [cwd=DIRECTORY] [var_file=FILE]...", f"{BUILDS} ="]
        unused: list[Path] = []
        for name, build in roles.items():
            folder = build.template.folder
            files = var_files.find_var_files(folder, self.root, var_files.PACKER, build.template.variables)
            files = [one for one in files if all(one != other.var_file for other in roles.values())]
            # A file that is named after another role is not this one's.
            own = [one for one in files if named_in(one.name, roles) in ([], [name])]
            chosen = var_files.choose_var_files(own, folder, build.template.variables)
            if build.var_file:
                replaced = var_files.alternatives_to(build.var_file, [*own, build.var_file], build.template.variables)
                chosen = [*(one for one in chosen if one not in replaced), build.var_file]
            self.lines.append(f"    {build.line(name, self.root, chosen)}")
            unused += [one for one in own if one not in chosen and one not in unused]
        self.notes.append(f"a night builds an AMI for each role: {', '.join(roles)}")
        others = [RoleBuild(one, glob) for one in templates for glob in one.builds]
        used = [RoleBuild(one.template, one.glob) for one in roles.values()]
        others = [one for one in others if one not in used and str(one.template.path).isprintable()]
        self.lines += [f"#   {one.line(one.name(self.root) or 'NAME', self.root)}" for one in others[:_OTHERS]]
        if others:
            self.notes.append(f"also found other builds for {BUILDS}, and left them as comments")
        self._suggest("nomad_template_var_file", unused)

    def _add_var_files(self, key: str, files: Sequence[Path], folder: Path, declared: Collection[str]) -> None:
        chosen = var_files.choose_var_files(files, folder, declared)
        if paths := list(map(self._path, chosen)):
            self.lines += [f"{key} = {paths[0]}", *(f"    {path}" for path in paths[1:])]
        for file in chosen:
            is_small = var_files.environment_of_file(file, folder) == Environment.SMALL
            why = "seems to be for a small environment" if is_small else "sets variables that are declared there"
            self.notes.append(f"{key} is {self._path(file)}, which {why}")
        self._suggest(key, [one for one in files if one not in chosen])
        pattern = var_files.TERRAFORM if key == "nomad_var_file" else var_files.PACKER
        for file in filter(var_files.is_example, var_files.files_near(folder, self.root, pattern)):
            note = f"{self._path(file)} is an example, and not used; copy the values that a night needs into a var file"
            if var_files.values_in(file, declared) and note not in self.notes:
                self.notes.append(note)

    def _suggest_ignored(self) -> None:
        """Propose the other projects of a monorepo. Only the user knows whether CI builds them into the AMI."""
        top = repository_of(self.root) or self.root
        projects = {
            file.parent for name in _MANIFESTS for depth in ("*", "*/*") for file in top.glob(f"{depth}/{name}")
        }
        own = ProjectFiles(top, self.root)
        others = [
            one for one in folders(top) if one in projects and one.parent not in projects and str(one).isprintable()
        ]
        if paths := [self._path(one) for one in others if not own.mentions(str(one.relative_to(top)))]:
            about = "Paths that cannot affect a night, so that a review skips them."
            self._add_list(about, REVIEW_IGNORE, paths, prefix="# ")
            self.notes.append(
                f"a change in {short_list(paths, _OTHERS)} costs a whole review; {REVIEW_IGNORE} is left as a comment"
            )

    def _add_list(self, comment: str, key: str, values: Sequence[str], prefix: str = "") -> None:
        """Add a repeatable setting; a `prefix` comments it out."""
        self.lines += [f"# {comment}", f"{prefix}{key} =", *(f"{prefix}    {value}" for value in values)]

    def _suggest(self, key: str, paths: Sequence[Path]) -> None:
        """Add alternatives as comments."""
        usable = [path for path in paths if str(path.relative_to(self.root)).isprintable()][:_OTHERS]
        self.lines += [f"# {key} = {self._path(path)}" for path in usable]
        if usable:
            self.notes.append(f"also found for {key}, and left as a comment: {', '.join(map(self._path, usable))}")

    def _path(self, path: Path) -> str:
        return ini_path(path, self.root)
