"""The program that applies a configuration: Terraform or OpenTofu, from PATH or named, in a supported version.

Terraform 1.4 introduced `terraform_data`, and a plugin cache that works without a lock file
(https://github.com/hashicorp/terraform/blob/v1.4/CHANGELOG.md); OpenTofu began with 1.6. Both promise compatible
configurations and ``-json`` output until 2.0.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.downloads.agents.binary import version_of
from nomad_testkit.errors import PreflightError, Requirement, TerraformError

OPTION = "--nomad-terraform FILE"
LOCK_FILE = ".terraform.lock.hcl"
_END = (2, 0)
"""The first version of both that may be incompatible."""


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


def find_tool(named: Path | None, folder: Path) -> Tool:
    """Return the program for a configuration: the one that is named, or OpenTofu or Terraform from PATH.

    If PATH has both, the registry of the providers in the configuration's lock file decides, or else it is OpenTofu.
    Raise PreflightError with what was found and the supported versions.
    """
    if named is not None:
        return checked(named.absolute())
    paths = {name: Path(path) for name, product in PRODUCTS.items() if (path := shutil.which(product.program))}
    if not paths:
        programs = " or ".join(product.program for product in PRODUCTS.values())
        remedy = " or ".join(f"install {product.range} ({product.remedy})" for product in PRODUCTS.values())
        what = f"{programs} in PATH, to apply {folder}"
        raise PreflightError([Requirement(what, f"{remedy}; or name one that is elsewhere by {OPTION}")])
    if len(paths) == 1:
        return checked(next(iter(paths.values())))
    chosen, why = _choose(folder)
    others = " and ".join(str(path) for name, path in paths.items() if name != chosen)
    return checked(paths[chosen], why=f"{why}, though there is {others}; {OPTION} chooses another")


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
        locked = (folder / LOCK_FILE).read_text(encoding="utf-8", errors="replace")
    except OSError:
        locked = ""
    named = [name for name, product in PRODUCTS.items() if f'"{product.registry}/' in locked]
    if len(named) == 1:
        return named[0], f"whose registry {LOCK_FILE} names"
    return next(iter(PRODUCTS)), "the one that nomad-testkit is tested with"
