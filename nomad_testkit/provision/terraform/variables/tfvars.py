"""The values that a user assigns to a configuration's variables: in TF_VAR_… and in the files that Terraform loads.

https://developer.hashicorp.com/terraform/language/values/variables#variable-definition-precedence
"""

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from nomad_testkit.hcl.var_files import Assignment, in_file

VARIABLE = "TF_VAR_"
_FIRST = ("terraform.tfvars", "terraform.tfvars.json")
_AUTO = (".auto.tfvars", ".auto.tfvars.json")


def tfvars_files(folder: Path) -> list[Path]:
    """List the files that Terraform loads by itself; later ones win."""
    auto = sorted(path.name for path in folder.iterdir() if path.name.endswith(_AUTO))
    return [folder / name for name in (*_FIRST, *auto) if (folder / name).is_file()]


def in_files(folder: Path, declared: Collection[str]) -> Iterator[Assignment]:
    """Yield the assignments to declared variables; later ones win.

    Raise ExampleError, without any of its text, for a file that cannot be read or is invalid JSON.
    """
    for file in tfvars_files(folder):
        yield from (assignment for assignment in in_file(file, declared) if assignment.name in declared)


def in_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the texts of TF_VAR_…, by the names of the variables."""
    return {name.removeprefix(VARIABLE): text for name, text in environ.items() if name.startswith(VARIABLE)}
