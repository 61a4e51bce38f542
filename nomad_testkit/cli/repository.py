"""Find the cluster, the Packer template and the jobs of a repository, for the ini file that `init` writes."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.examples.folders import FILE
from nomad_testkit.jobs.files import is_template
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.settings import Settings
from nomad_testkit.settings.job_files import is_job_file

_OTHERS = 5
"""The most alternatives that are listed."""
_DEEPEST = 6
_FOREIGN = ("node_modules", "site-packages", "vendor", "nomad-artifacts")
_HCL = (".pkr.hcl", ".pkr.json")
_LARGEST = 1_000_000
"""The size in bytes of the largest JSON file that may be a template."""
_HOSTS = re.compile(r"""\b(resource\s+|")"?aws_(instance|autoscaling_group|spot_instance_request)\b""")
_AWS = re.compile(r"""\baws_\w|"aws"|[/-]aws\b""")
_SOURCE = re.compile(r"""(?m)^source\s+"(amazon-[\w-]+)"\s+"([\w-]+)\"""")
_UPLOAD = re.compile(r"""\b(?:scripts?|source|playbook_file|user_data_file)"?\s*[=:]\s*\[?\s*"([^"${}\n]+)\"""")
"""A literal path in a template, which Packer resolves against its working directory."""
_JOB_VARIABLES = re.compile(r"(^|[._-])(vars?|variables)(\.hcl|\.json)?$")


@dataclass(frozen=True, slots=True)
class FoundTemplate:
    """A Packer template that builds AMIs."""

    path: Path
    builds: tuple[str, ...]
    """The globs that select its builds of AMIs."""
    text: str

    @property
    def folder(self) -> Path:
        """The folder of its files."""
        return self.path if self.path.is_dir() else self.path.parent

    def runs_in_folder(self, root: Path) -> bool:
        """Return whether it has paths that are relative to its own folder, rather than to the repository."""
        paths = _UPLOAD.findall(self.text)
        exists = os.path.exists  # it never raises
        return any(exists(self.folder / path) and not exists(root / path) for path in paths)


def find_clusters(root: Path) -> list[Path]:
    """List the examples and Terraform's root modules for AWS, the likeliest first."""
    ranks: dict[Path, tuple[bool, bool]] = {}
    called: set[Path] = set()
    for folder in _folders(root):
        with suppress(OSError):
            if source_files(folder):
                modules = [module.folder for module in Module.read(folder).walk()]
                called |= {module.resolve() for module in modules[1:]}
                text = "\n".join(_text(file) for module in modules for file in source_files(module))
                if _AWS.search(text):
                    has_hosts = bool(_HOSTS.search(text) or re.search(r"(nomad|consul)-cluster|/nomad/aws", text))
                    ranks[folder] = (has_hosts, "nomad" in text.lower())
            elif "[groups." in _text(folder / FILE):
                ranks[folder] = (True, True)
    roots = [folder for folder in ranks if folder.resolve() not in called]
    return sorted(
        roots, key=lambda one: (-sum(ranks[one]), "modules" in one.relative_to(root).parts, len(one.parts), one)
    )


def find_templates(root: Path, near: Path) -> list[FoundTemplate]:
    """List the templates that build AMIs: first those that mention Nomad, and of these the nearest to a folder."""
    found: list[FoundTemplate] = []
    for folder in _folders(root):
        with suppress(OSError):
            found += _templates(folder)

    def rank(one: FoundTemplate) -> tuple[bool, int, int, Path]:
        steps = Path(os.path.relpath(one.folder, near)).parts
        return "nomad" not in one.text.lower(), len(steps), len(one.path.name), one.path

    return sorted(found, key=rank)


def _templates(folder: Path) -> Iterator[FoundTemplate]:
    files = sorted(path for path in folder.iterdir() if path.is_file())
    texts = {path: _text(path) for path in files if path.name.endswith(_HCL)}
    building = [path for path, text in texts.items() if re.search(r'(?m)^build\s*\{|"build"\s*:', text)]
    # Packer reads variables from other files only if it gets the folder.
    whole = len(building) == 1 and (len(texts) > 1 or any(".auto.pkrvars." in path.name for path in files))
    for path in building:
        own = not whole and re.search(r"(?m)^source\s", texts[path])
        text = texts[path] if own else "\n".join(texts.values())
        if "amazon-" in text:
            builds = tuple(f"*{kind}.{name}" for kind, name in _SOURCE.findall(text))
            yield FoundTemplate(path if own or (len(texts) == 1 and not whole) else folder, builds, text)
    for path in files:
        if path.suffix == ".json" and path not in texts and path.stat().st_size <= _LARGEST:
            text = _text(path)
            with suppress(ValueError, KeyError, TypeError, AttributeError, RecursionError):  # any other JSON
                builders = [one for one in json.loads(text)["builders"] if one["type"].startswith("amazon-")]
                if builders:
                    yield FoundTemplate(path, tuple(str(one.get("name", one["type"])) for one in builders), text)


@dataclass(frozen=True, slots=True)
class FoundJobs:
    """The job files of a repository."""

    paths: list[Path]
    """Directories that have only plain jobs, and else the files themselves."""
    var_files: list[Path]
    templates: list[Path]
    """Those that Levant, Nomad Pack or Terraform has to render first."""

    @classmethod
    def find(cls, root: Path) -> FoundJobs:
        """Search a repository; what cannot be read is left out."""
        files: list[Path] = []
        for folder in _folders(root):
            with suppress(OSError):
                files += [path for path in sorted(folder.iterdir()) if path.is_file() and path.name[0] != "."]
        files = [path for path in files if os.access(path, os.R_OK) and str(path.relative_to(root)).isprintable()]
        every = list(filter(is_job_file, files))
        terraform = "\n".join(_text(path) for path in files if path.suffix == ".tf") if every else ""
        rendered = {Path(path).name for path in re.findall(r'templatefile\(\s*"([^"\n]+)"', terraform)}
        templates = [path for path in every if path.name in rendered or is_template(_text(path))]
        jobs = [path for path in every if path not in templates]

        def place(job: Path) -> Path:
            above = [folder for folder in reversed(job.parents) if folder.is_relative_to(root) and folder != root]
            plain = [folder for folder in above if not any(one.is_relative_to(folder) for one in templates)]
            return next((one for one in plain if one == job.parent or "jobs" in one.name.lower()), job)

        places = list(dict.fromkeys(map(place, jobs)))
        beside = [path for path in files if path not in every and path.parent in {job.parent for job in jobs}]
        return cls(
            [path for path in places if not any(folder in places for folder in path.parents)],
            [path for path in beside if _JOB_VARIABLES.search(path.name)],
            templates,
        )


def _folders(root: Path) -> Iterator[Path]:
    """Yield the repository's own folders, without hidden ones, links and installed packages."""
    for name, below, files in os.walk(root):
        folder = Path(name)
        if "pyvenv.cfg" in files and folder != root:
            below.clear()
            continue
        deep = len(folder.relative_to(root).parts) >= _DEEPEST
        below[:] = sorted(one for one in below if not (deep or one.startswith(".") or one in _FOREIGN))
        yield folder


def _text(file: Path) -> str:
    return file.read_text(errors="replace") if file.is_file() else ""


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
