"""The files that nomad_testkit contains besides its code: examples, fixtures and the scripts for the hosts."""

from pathlib import Path

from nomad_testkit.errors import TestkitError

_PACKAGE = Path(__file__).resolve().parents[1]


def examples_dir() -> Path:
    """Return the folder of the bundled examples. Raise TestkitError if the installation lacks it."""
    return _bundled("examples")


def fixtures_dir() -> Path:
    """Return the folder of the bundled job specs and recorded answers. Raise TestkitError as `examples_dir` does."""
    return _bundled("fixtures")


def host_scripts() -> list[Path]:
    """List the scripts that prepare a host and start its agents, with their shared modules and the releases' key.

    In one folder, they need only Python 3.8.
    """
    folder = _PACKAGE / "modules" / "host_scripts"
    return sorted([*folder.glob("*.py"), folder / "hashicorp.asc"])


def _bundled(name: str) -> Path:
    # A wheel holds the folders inside the package; an editable install leaves them in the checkout.
    places = (_PACKAGE / "_bundled" / name, _PACKAGE.parent / name)
    for place in places:
        if place.is_dir():
            return place
    looked = " and ".join(str(place) for place in places)
    raise TestkitError(f"this installation of nomad-testkit has no {name} (looked at {looked}); reinstall it")
