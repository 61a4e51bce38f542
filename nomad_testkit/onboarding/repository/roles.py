"""Tell builds that are roles, of which a night needs all, from distributions and architectures, which are choices."""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.amis.sets import labels_of, match_ami_set
from nomad_testkit.errors import TestkitError
from nomad_testkit.examples.example import Example
from nomad_testkit.onboarding.repository.files import ini_path
from nomad_testkit.onboarding.repository.templates import FoundTemplate
from nomad_testkit.onboarding.repository.var_files import PACKER, alternatives_to, find_var_files
from nomad_testkit.provision.terraform.ami_sets.matching import found_by
from nomad_testkit.provision.terraform.ami_sets.words import ROLES, words_of
from nomad_testkit.provision.terraform.config.roles import CLIENT, SERVER, VAULT
from nomad_testkit.settings import Settings
from nomad_testkit.settings.root_lines import line_of

_OF_ROLES = ("nomad", "consul", VAULT, "gpu", SERVER, CLIENT)
"""The words that the name of a role may have, in their order."""
_DISTRIBUTIONS = ("ubuntu", "debian", "amazon", "amzn", "centos", "rhel", "rocky", "alma", "fedora", "windows")
_NO_ROLE = re.compile(
    rf"{'|'.join(_DISTRIBUTIONS)}|al|linux|flatcar|lts|xenial|bionic|focal|jammy|"
    r"noble|buster|bullseye|bookworm|trixie|amd|arm|aarch|x|graviton|intel|ebs|aws|amis?|images?|packer|pkr|hcl|json|"
    r"pkrvars?|vars|variables|main|this|build|template|base|default|example|dev|prod|staging|\d+"
)


@dataclass(frozen=True)
class RoleBuild:
    """One build of a template."""

    template: FoundTemplate
    glob: str
    var_file: Path | None = None
    """The file that gives it its role, if the template serves several."""

    @property
    def recipe(self) -> Recipe:
        """How it is built, as far as its name and tags depend on that."""
        return Recipe(self.template.path, self.glob, (self.var_file,) if self.var_file else ())

    @property
    def distribution(self) -> str:
        """The distribution that its source, or else its file, is named after; empty for none."""
        texts = (self.glob.rpartition(".")[2], self.template.path.name)
        return next((word for text in texts for word in _DISTRIBUTIONS if word in words_of(text)), "")

    def name(self, root: Path) -> str:
        """Return a name for its role; empty if it is only named after a distribution or an architecture."""
        source, path = self.glob.rpartition(".")[2], self.template.path.relative_to(root)
        paths = list(reversed(path.parts[-2:]))
        texts = [source, *paths] if len(self.template.builds) > 1 else [*paths, source]
        if self.var_file:
            texts = [self.var_file.name, *self.var_file.relative_to(root).parts[-2:-1]]
        for words in map(words_of, texts):
            if len(words & ROLES) == 1:
                return "-".join(word for word in _OF_ROLES if word in words)
        for text in texts:
            if rest := [word for word in re.findall(r"[a-z]+|\d+", text.lower()) if not _NO_ROLE.fullmatch(word)]:
                return "-".join(rest)
        return ""

    def line(self, name: str, root: Path, var_files: Sequence[Path] = ()) -> str:
        """Return its line of nomad_builds."""
        words = [name, ini_path(self.template.path, root)]
        if len(self.template.builds) > 1:
            words.append(self.glob)
        if self.template.runs_in_folder(root):
            words.append(f"cwd={ini_path(self.template.folder, root)}")
        words += [f"var_file={ini_path(file, root)}" for file in var_files]
        return line_of(*words)


def find_roles(templates: Sequence[FoundTemplate], cluster: Path | None, root: Path) -> dict[str, RoleBuild]:
    """Return the best build of each role, by name; empty unless there are several roles.

    A build is a role if a lookup of the cluster finds its AMI, or if it is named as one of servers and clients.
    """
    top = templates[0].folder.parent
    builds = [RoleBuild(one, glob) for one in templates if one.folder.is_relative_to(top) for glob in one.builds]
    return _roles(builds, cluster, root) or _roles(_by_var_files(templates[0], root), cluster, root)


def _by_var_files(template: FoundTemplate, root: Path) -> list[RoleBuild]:
    """Return a template's best build once for each var file that has alternatives, or is named after a role."""
    files = find_var_files(template.folder, root, PACKER, template.variables)
    files = [one for one in files if words_of(one.name) & ROLES or alternatives_to(one, files, template.variables)]
    builds = [RoleBuild(template, glob, file) for glob in list(template.builds)[:1] for file in files]
    # With a single file, the defaults may be the other role.
    return [*builds, replace(builds[0], var_file=None)] if len(builds) == 1 else builds


def _roles(builds: Sequence[RoleBuild], cluster: Path | None, root: Path) -> dict[str, RoleBuild]:
    if len(builds) < 2:
        return {}
    named = [(name, build) for build in builds if (name := build.name(root))]
    roles: dict[str, RoleBuild] = {}
    with suppress(TestkitError, OSError):  # it is listed as an obstacle
        for name, build in _looked_up(named, cluster) if cluster else ():
            roles.setdefault(name, build)
    if {word for name, _ in named for word in words_of(name)} >= ROLES:
        for name, build in named:
            if words_of(name) & ROLES:
                roles.setdefault(name, build)
    with suppress(TestkitError, OSError):
        if cluster and len(roles) > 1:
            roles = _fitted(roles, named, cluster)
    return roles if len(roles) > 1 else {}


def _looked_up(named: Sequence[tuple[str, RoleBuild]], cluster: Path) -> Iterator[tuple[str, RoleBuild]]:
    """Yield the first build that each lookup finds, unless it finds several roles."""
    recipes = {str(number): build.recipe for number, (_, build) in enumerate(named)}
    labels = labels_of(recipes)
    for place in match_ami_set(Example.load(cluster), Settings(), recipes).places if recipes else ():
        found = [named[int(number)] for number in found_by(place, labels)]
        if len({name for name, _ in found}) == 1:
            yield found[0]


def _fitted(roles: dict[str, RoleBuild], named: Sequence[tuple[str, RoleBuild]], cluster: Path) -> dict[str, RoleBuild]:
    """Add the builds that a place is named after, such as consul or client-ubuntu; drop those without a place."""
    more: dict[str, RoleBuild] = {}
    for name, build in named:
        if name in _OF_ROLES:
            more.setdefault(name, build)
        if name in roles and build.distribution not in ("", roles[name].distribution):
            more.setdefault(f"{name}-{build.distribution}", build)
    more.pop("nomad", None)  # every place has that word
    every = {**roles, **{name: build for name, build in more.items() if name not in roles}}
    matching = match_ami_set(Example.load(cluster), Settings(), {name: one.recipe for name, one in every.items()})
    used = {name: build for name, build in every.items() if name in matching.names.values()}
    is_clear = matching.is_complete and not matching.undecided and len(used) > 1
    return used if is_clear else {**roles, **used}
