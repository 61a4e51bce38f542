"""The ini file that `init` writes for a repository's own Terraform configuration and Packer template."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.cli.repository import FoundTemplate, find_clusters, find_templates
from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.settings import Settings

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
        found.lines += [
            "# Hosts may download packages while they are built and while they boot.",
            "nomad_egress = true",
        ]
        return found

    def text(self) -> str:
        """Return the ini file."""
        return "\n".join(["[pytest]", *self.lines, ""])

    def _add_cluster(self, clusters: Sequence[Path]) -> None:
        from nomad_testkit.examples.settings import chosen_example
        from nomad_testkit.provision.terraform.guards.preflight import preflight
        from nomad_testkit.provision.terraform.settings import with_region

        self.example = self._path(clusters[0])
        self.lines += ["# The cluster.", f"nomad_example = {self.example}"]
        self._suggest("nomad_example", clusters[1:])
        self._suggest("nomad_var_file", _var_files(clusters[0], "*.tfvars"))
        try:
            settings = with_region(Settings(example=str(clusters[0])))
            preflight(chosen_example(settings, ""), settings)
        except TestkitError as error:
            self.notes.append(f"before the first run: {error}\n(an option --nomad-var-file is the key nomad_var_file)")

    def _add_template(self, templates: Sequence[FoundTemplate]) -> None:
        template = templates[0]
        self.template = self._path(template.path)
        self.lines += ["# The AMI.", f"nomad_template = {self.template}"]
        self._suggest("nomad_template", [other.path for other in templates[1:]])
        builds = sorted(filter(str.isprintable, template.builds), key=lambda build: "debian" not in build)
        if len(builds) > 1:
            self.lines += [f"{'# ' * bool(n)}nomad_template_only = {build}" for n, build in enumerate(builds)]
        if template.runs_in_folder(self.root):
            self.lines.append(f"nomad_template_cwd = {self._path(template.folder)}")
        self._suggest("nomad_template_var_file", _var_files(template.folder, "*.pkrvars.*"))
        if "debian-12" not in template.text:
            self.notes.append(
                f"{self.template} seems not to start from Debian 12, the only source AMI of the embedded EC2: add its "
                "own with `nomad-testkit ami import` before the build, or run with --target aws"
            )

    def _suggest(self, key: str, paths: Sequence[Path]) -> None:
        """Add alternatives as comments."""
        usable = [path for path in paths if str(path.relative_to(self.root)).isprintable()][:_OTHERS]
        self.lines += [f"# {key} = {self._path(path)}" for path in usable]
        if usable:
            self.notes.append(f"also found for {key}, and left as a comment: {', '.join(map(self._path, usable))}")

    def _path(self, path: Path) -> str:
        """Return a path as a value that is read back unchanged, and that is no bundled example's name."""
        text = str(path.relative_to(self.root))
        if not text.isprintable():
            raise UsageError(f"found {text!r}, expected a path without control characters; nothing was written")
        return text if text == "." else f"./{text}" + "/" * text.endswith((" ", "\\"))


def _var_files(folder: Path, pattern: str) -> list[Path]:
    """List the files of variables that are not read automatically. They may be for production, so none is chosen."""
    return [path for path in sorted(folder.glob(pattern)) if ".auto." not in path.name and path.stem != "terraform"]
