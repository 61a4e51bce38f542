"""Where an example is: a bundled one, or a folder with an example.toml or a Terraform configuration."""

from pathlib import Path

from nomad_testkit.errors import ExampleError, near_miss
from nomad_testkit.extensions import EXAMPLES, load
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.words import short_list

FILE = "example.toml"
_PACKER = "*.pkr.*"


def find_folder(name_or_path: str | Path) -> Path:
    """Return the folder of a bundled example by its name, or of any by its path. Raise ExampleError without one."""
    bundled = sorted(path.parent.name for path in examples_dir().glob(f"*/{FILE}"))
    if str(name_or_path) in bundled:
        return examples_dir() / name_or_path
    path = Path(name_or_path)
    folder = (path.parent if path.name == FILE else path).resolve()
    configured = [path.name for kind in load(EXAMPLES) for path in kind.files_in(folder)] if folder.is_dir() else []
    if configured and (folder / FILE).is_file():
        raise ExampleError(
            f"{folder}: found {FILE} and {', '.join(configured)}; expected only one of them to describe the cluster"
        )
    if configured or (folder / FILE).is_file():
        return folder
    if folder.is_file():
        raise ExampleError(f"{folder}: found a file, expected a directory; {_instead_of_file(path)}")
    if folder.is_dir():
        files = files_in(folder)
        seen = short_list(files, 8)
        expected = f"a folder with one, or a bundled example: {', '.join(bundled)}"
        if any(folder.glob(_PACKER)):
            expected += "; a Packer template goes in --template"
        elif below := sorted({file.parent for file in folder.glob("*/*.tf")}):
            expected += f"; did you mean {' or '.join(str(path / one.name) for one in below[:3])}?"
        raise ExampleError(
            f"{folder}: found a folder without {FILE} or *.tf (it has {seen or 'no file'}); expected {expected}"
        )
    hint = near_miss(str(name_or_path), bundled)
    raise ExampleError(f"there is no directory {folder}, and no bundled example is called {path}; {hint}")


def _instead_of_file(path: Path) -> str:
    if path.match(_PACKER):
        return "a Packer template goes in --template"
    return f"give the directory of the configuration, such as {path.parent}"


def files_in(folder: Path) -> list[str]:
    """List the names of the files in a folder."""
    return sorted(path.name for path in folder.iterdir() if path.is_file())
