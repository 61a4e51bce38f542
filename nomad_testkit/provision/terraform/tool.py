"""The program that applies a configuration: Terraform or OpenTofu, named, from PATH or downloaded.

Terraform 1.4 introduced `terraform_data`, and a plugin cache that works without a lock file
(https://github.com/hashicorp/terraform/blob/v1.4/CHANGELOG.md); OpenTofu began with 1.6. Both promise compatible
configurations and ``-json`` output until 2.0.
"""

import re
import shutil
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from nomad_testkit.downloads.agents.binary import version_of
from nomad_testkit.downloads.agents.tools import ToolUnavailable, cached_tool, get_tool
from nomad_testkit.downloads.agents.versions import named_versions, satisfies
from nomad_testkit.downloads.tool_versions import OPENTOFU_VERSION
from nomad_testkit.errors import LATER, PreflightError, Requirement, TerraformError
from nomad_testkit.events import Progress
from nomad_testkit.hcl.syntax import read_text
from nomad_testkit.provision.terraform.config.module_tree import is_override, source_files

OPTION = "--nomad-terraform FILE"
LOCK_FILE = ".terraform.lock.hcl"
_END = (2, 0)
"""The first version of both that may be incompatible."""
_REQUIRED = re.compile(r'(?m)(?:^[^#/\n]*\brequired_version\s*=|"required_version"\s*:)\s*"([^"]*)"')


@dataclass(frozen=True, slots=True)
class Product:
    """One of the two, with the first version that can be used."""

    name: str
    program: str
    first: tuple[int, int]
    registry: str
    """Where its providers come from, as its lock file names them."""
    remedy: str

    @property
    def range(self) -> str:
        """The range in words."""
        return f"{self.name} {self.first[0]}.{self.first[1]} or newer, below {_END[0]}.{_END[1]}"


PRODUCTS: Mapping[str, Product] = {
    product.name: product
    for product in (
        Product("OpenTofu", "tofu", (1, 6), "registry.opentofu.org", "https://opentofu.org/docs/intro/install/"),
        Product(
            "Terraform",
            "terraform",
            (1, 4),
            "registry.terraform.io",
            "https://developer.hashicorp.com/terraform/install",
        ),
    )
}
"""By default, a run uses the first that it finds."""


@dataclass(frozen=True, slots=True)
class Tool:
    """A program whose version is known."""

    path: Path
    product: str
    version: str
    why: str = ""
    """Why it was chosen, if both were found."""

    def __str__(self) -> str:
        return f"{self.product} {self.version} ({self.path})"


def _say(line: str) -> None:
    print(f"nomad_testkit: {line}", file=sys.stderr, flush=True)


def find_tool(named: Path | None, folder: Path, progress: Progress = _say) -> Tool:
    """Return the program for a configuration: the one that is named, one from PATH that fits, or a downloaded OpenTofu.

    If PATH has both, the registry of the providers in the configuration's lock file decides, or else it is OpenTofu.
    Raise PreflightError with what was found and the supported versions, and AgentSourceError if a download fails its
    verification.
    """
    if named is not None:
        return checked(named.absolute())
    tool, version, unfit = _in_path(folder)
    if tool:
        return tool
    try:
        return checked(get_tool("tofu", version, progress=progress), why=f"since {unfit}" if unfit else "")
    except ToolUnavailable as error:
        if newer := newer_tool(folder, progress):  # OpenTofu has no release for many versions of Terraform
            return newer
        programs = " or ".join(product.program for product in PRODUCTS.values())
        remedy = " or ".join(f"install {product.range} ({product.remedy})" for product in PRODUCTS.values())
        what = f"{programs} in PATH, to apply {folder}" + (f" ({unfit})" if unfit else "")
        remedy += f"; or name one that is elsewhere by {OPTION}. The download failed: {error}"
        raise PreflightError([Requirement(what, remedy)]) from error


def tool_at_hand(named: Path | None, folder: Path) -> Tool | None:
    """Return the program that `find_tool` would, or None if it would have to download one. Raise PreflightError."""
    if named is not None:
        return checked(named.absolute())
    tool, version, _ = _in_path(folder)
    if tool is None and (cached := cached_tool("tofu", version)):
        return checked(cached)
    return tool


def is_too_new(version: str, constraint: str) -> bool:
    """Return whether a version fails only the upper limits of a constraint.

    >>> is_too_new("1.9.0", "1.2.9"), is_too_new("1.9.0", "~> 1.2"), is_too_new("1.9.0", ">= 1.12")
    (True, False, False)
    """
    unmet = [part for part in constraint.split(",") if not satisfies(version, part)]
    limits = named_versions(",".join(unmet))
    return bool(unmet) and "!=" not in str(unmet) and all(satisfies(version, f">= {limit}") for limit in limits)


def newer_tool(folder: Path, progress: Progress | None = None) -> Tool | None:
    """Return a program for which a copy's `required_version` is lifted; with `progress`, one may be downloaded."""
    required = required_version(folder)
    paths = [*(shutil.which(product.program) for product in PRODUCTS.values()), cached_tool("tofu", OPENTOFU_VERSION)]
    for path in filter(None, paths):
        with suppress(PreflightError):
            if is_too_new((tool := checked(Path(path))).version, required):
                return tool
    if progress and is_too_new(OPENTOFU_VERSION, required):
        with suppress(ToolUnavailable):
            return checked(get_tool("tofu", OPENTOFU_VERSION, progress=progress))
    return None


def requirement(named: Path | None, folder: Path, progress: Progress, *, optional: bool) -> Requirement:
    """Report which program on this machine would apply a configuration, without downloading anything."""
    what = "tofu or terraform (Terraform configurations)"
    try:
        tool = tool_at_hand(named, folder)
    except PreflightError as error:
        (missing,) = error.missing
        return Requirement(what, missing.remedy, where=missing.what, optional=optional)
    if tool:
        return Requirement.met(what, str(tool), optional=optional)
    _, version, unfit = _in_path(folder)
    remedy = f"OpenTofu {version} is downloaded at first use, or by --fix"
    if optional:
        remedy += " --optional"
    make: Callable[[], object] = partial(find_tool, None, folder, progress)
    return Requirement(what, remedy, LATER, unfit, optional=optional, make=make)


def _in_path(folder: Path) -> tuple[Tool | None, str, str]:
    """Return the program of PATH that fits, or else the version of OpenTofu to download and why PATH's do not fit."""
    paths = {name: Path(path) for name, product in PRODUCTS.items() if (path := shutil.which(product.program))}
    required = required_version(folder)
    first = ".".join(map(str, PRODUCTS["OpenTofu"].first))
    versions = [one for one in (OPENTOFU_VERSION, *named_versions(required)) if satisfies(one, f"{required},>={first}")]
    chosen, why = _choose(folder)
    unfit, refused = [], []
    for name in sorted(paths, key=lambda name: name != chosen):
        others = " and ".join(str(path) for other, path in paths.items() if other != name)
        reason = f"{why}, though there is {others}; {OPTION} chooses another" if others and name == chosen else ""
        try:
            tool = checked(paths[name], why=reason)
        except PreflightError as error:
            unfit.append(f"PATH lacks {error.missing[0].what}")
            continue
        if satisfies(tool.version, required):
            return tool, "", ""
        refused.append(tool)
        unfit.append(f"{tool} does not meet the required_version {required}")
    if refused and not versions:  # no OpenTofu fits either, and an old constraint is lifted in the copy
        return refused[0], "", ""
    return None, next(iter(versions), OPENTOFU_VERSION), "; ".join(unfit)


def required_version(folder: Path) -> str:
    """Return a module's constraints as one; those of an override file replace the others."""
    found: dict[bool, list[str]] = {True: [], False: []}
    with suppress(OSError):
        files = source_files(folder)
        # OpenTofu ignores versions.tf beside versions.tofu.
        replaced = {file.name.replace(".tofu", ".tf") for file in files if ".tofu" in file.suffixes}
        for file in (file for file in files if file.name not in replaced):
            text = re.sub(r"(?ms)^\s*/\*.*?\*/", "", read_text(file))
            found[is_override(file)] += _REQUIRED.findall(text)
    return ", ".join(found[True][-1:] or found[False])


def checked(path: Path, *, why: str = "") -> Tool:
    """Return a program with its version. Raise PreflightError if it is neither, or has an unsupported version."""
    try:
        said = version_of(path, without=("TF_LOG", "TF_CLI_ARGS"), error=TerraformError)
    except TerraformError as error:
        said = str(error)
    expected = " or ".join(product.range for product in PRODUCTS.values())
    match = re.match(r"(\w+) v(\d+)\.(\d+)(\S*)", said)
    if match is None or match[1] not in PRODUCTS:
        what = f"Terraform or OpenTofu (found {path}, which says {said[:300].strip()!r})"
        raise PreflightError([Requirement(what, f"name one by {OPTION}: {expected}")])
    product = PRODUCTS[match[1]]
    version = f"{match[2]}.{match[3]}{match[4]}"
    if not product.first <= (int(match[2]), int(match[3])) < _END:
        need = f"{product.range} (found {version}, {path})"
        raise PreflightError([Requirement(need, f"{product.remedy}; or name another by {OPTION}: {expected}")])
    return Tool(path, product.name, version, why)


def _choose(folder: Path) -> tuple[str, str]:
    try:
        locked = (folder / LOCK_FILE).read_text(errors="replace")
    except OSError:
        locked = ""
    named = [name for name, product in PRODUCTS.items() if f'"{product.registry}/' in locked]
    if len(named) == 1:
        return named[0], f"whose registry {LOCK_FILE} names"
    return next(iter(PRODUCTS)), "the one that nomad-testkit is tested with"
