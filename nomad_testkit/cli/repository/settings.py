"""The settings that `init` writes for what it finds in a repository."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from nomad_testkit.cli.repository import var_files
from nomad_testkit.cli.repository.clusters import count_hosts, environment_of_cluster, find_clusters
from nomad_testkit.cli.repository.environments import Environment
from nomad_testkit.cli.repository.files import ini_path
from nomad_testkit.cli.repository.jobs import FoundJobs
from nomad_testkit.cli.repository.templates import FoundTemplate, find_templates
from nomad_testkit.errors import TestkitError
from nomad_testkit.provision.terraform.config.configuration import Configuration
from nomad_testkit.settings.ini_files import IniFiles, read_keys

_OTHERS = 5
"""The most alternatives that are listed."""


@dataclass
class RepositorySettings:
    """What was found in a repository, as lines of an ini file and as notes for the user."""

    root: Path
    example: str | None = None
    template: str | None = None
    lines: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    jobs: list[str] = field(default_factory=list)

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
            found.notes.append("found no Terraform for AWS: only the AMI is tested until you set nomad_example")
        if templates:
            found._add_template(templates)
        else:
            found.notes.append(
                "found no Packer template for AWS: the bundled one is built until you set nomad_template"
            )
        found.add_jobs()
        found.lines += [
            "# Hosts may download packages while they are built and while they boot.",
            "nomad_egress = true",
        ]
        return found

    @classmethod
    def existing(cls, root: Path, file: Path) -> RepositorySettings:
        """Return what the settings of a repository name already. Raise SettingsError."""
        ini = IniFiles({file: (read_keys(file) or {}).get})
        example, template = (next(iter(ini.get(key)[0]), None) for key in ("nomad_example", "nomad_template"))
        note = f"{file.name} has settings already, which apply"
        return cls(root, example, template, notes=[note], jobs=ini.get("nomad_jobs")[0])

    def text(self) -> str:
        """Return the ini file."""
        return "\n".join(["[pytest]", *self.lines, ""])

    def add_jobs(self) -> None:
        """Add the repository's job files. Their var files may be for production, so none is chosen."""
        found = FoundJobs.find(self.root)
        self.jobs = [self._path(path) for path in found.paths]
        if self.jobs:
            self.lines += ["# The jobs that the suites run.", "nomad_jobs =", *(f"    {path}" for path in self.jobs)]
            self._suggest("nomad_job_var_file", found.var_files)
            self.notes.append("the suites run every job of nomad_jobs; remove those that a test must not run")
        if found.templates:
            names = ", ".join(map(self._path, found.templates[:_OTHERS]))
            self.notes.append(f"left out of nomad_jobs, since they have to be rendered first: {names}")

    def _add_cluster(self, clusters: Sequence[Path]) -> None:
        folder = clusters[0]
        self.example = self._path(folder)
        self.lines += ["# The cluster.", f"nomad_example = {self.example}"]
        self._suggest("nomad_example", clusters[1:])
        if environment_of_cluster(folder, self.root) == Environment.PRODUCTION:
            self.notes.append(
                f"{self.example} seems to be production. A night deploys a separate copy with its own state; "
                "nomad_servers and nomad_clients can make that smaller"
            )
        files = var_files.find_var_files(folder, self.root, var_files.TERRAFORM, partial(count_hosts, folder))
        declared: Collection[str] = ()
        with suppress(TestkitError, OSError):  # it is listed as an obstacle
            declared = Configuration.read(folder).variables
        self._add_var_file("nomad_var_file", files, folder, declared)

    def _add_template(self, templates: Sequence[FoundTemplate]) -> None:
        template = templates[0]
        self.template = self._path(template.path)
        self.lines += ["# The AMI.", f"nomad_template = {self.template}"]
        self._suggest("nomad_template", [other.path for other in templates[1:]])
        if len(builds := template.builds) > 1:
            self.lines += [f"{'# ' * bool(n)}nomad_template_only = {build}" for n, build in enumerate(builds)]
        if template.runs_in_folder(self.root):
            self.lines.append(f"nomad_template_cwd = {self._path(template.folder)}")
        files = var_files.find_var_files(template.folder, self.root, var_files.PACKER)
        self._add_var_file("nomad_template_var_file", files, template.folder, template.variables)

    def _add_var_file(self, key: str, files: Sequence[Path], folder: Path, declared: Collection[str]) -> None:
        """Choose a file of a small environment. Any other may be for production, and so is only a comment."""
        small = [one for one in files if var_files.environment_of_file(one, folder) == Environment.SMALL]
        chosen = [one for one in small if var_files.assigned_in(one, declared)][:1]
        self.lines += [f"{key} = {self._path(one)}" for one in chosen]
        self.notes += [f"{key} is {self._path(one)}, which seems to be for a small environment" for one in chosen]
        self._suggest(key, [one for one in files if one not in chosen])

    def _suggest(self, key: str, paths: Sequence[Path]) -> None:
        """Add alternatives as comments."""
        usable = [path for path in paths if str(path.relative_to(self.root)).isprintable()][:_OTHERS]
        self.lines += [f"# {key} = {self._path(path)}" for path in usable]
        if usable:
            self.notes.append(f"also found for {key}, and left as a comment: {', '.join(map(self._path, usable))}")

    def _path(self, path: Path) -> str:
        return ini_path(path, self.root)
