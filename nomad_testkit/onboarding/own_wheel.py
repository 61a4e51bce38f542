"""Pack this installation of nomad-testkit into a wheel, which needs neither its source nor a build backend.

The format is https://packaging.python.org/en/latest/specifications/binary-distribution-format/.
"""

import base64
import csv
import hashlib
import io
import os
import re
import zipfile
from collections.abc import Iterator
from functools import cache
from importlib.metadata import Distribution, distribution
from pathlib import Path

from nomad_testkit.errors import TestkitError, errors_as
from nomad_testkit.modules.bundle import examples_dir, fixtures_dir

_PACKAGE = Path(__file__).resolve().parents[1]
_WHEEL = "Wheel-Version: 1.0\nGenerator: nomad-testkit\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
_METADATA = re.compile(r"METADATA|entry_points\.txt|licenses/.*")
_LEFT_OUT = re.compile(r"\..*|__pycache__|_bundled|nomad-artifacts|.*\.tfstate.*|.*\.tfvars(\.json)?")
"""What work in a checkout leaves there. The bundled files are added from wherever they are."""


@cache
def own_wheel() -> tuple[str, bytes]:
    """Return the wheel's name and content, which is the same for the same code. Raise TestkitError."""
    with errors_as(TestkitError, "this copy of nomad-testkit cannot be packed into a wheel", ImportError, OSError):
        installed = distribution("nomad-testkit")
        name = f"nomad_testkit-{installed.version}"
        files = {path: (file.read_bytes(), os.access(file, os.X_OK)) for path, file in _package_files()}
        files |= {f"{name}.dist-info/{path}": (data, False) for path, data in _metadata(installed)}
    record = io.StringIO()
    rows = [(path, f"sha256={_digest(data)}", len(data)) for path, (data, _) in files.items()]
    csv.writer(record, lineterminator="\n").writerows([*rows, (f"{name}.dist-info/RECORD", "", "")])
    files[f"{name}.dist-info/RECORD"] = (record.getvalue().encode(), False)

    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for path, (data, is_executable) in files.items():
            member = zipfile.ZipInfo(path)
            member.external_attr = (0o100755 if is_executable else 0o100644) << 16
            archive.writestr(member, data, zipfile.ZIP_DEFLATED)
    return f"{name}-py3-none-any.whl", content.getvalue()


def _package_files() -> Iterator[tuple[str, Path]]:
    """Yield each file with its path in the wheel."""
    for place, top in (("", _PACKAGE), ("_bundled/examples", examples_dir()), ("_bundled/fixtures", fixtures_dir())):
        for folder, below, names in top.walk():
            below[:] = sorted(name for name in below if not _LEFT_OUT.fullmatch(name))
            for name in sorted(name for name in names if not _LEFT_OUT.fullmatch(name)):
                yield str(Path("nomad_testkit", place, folder.relative_to(top), name)), folder / name


def _metadata(installed: Distribution) -> Iterator[tuple[str, bytes]]:
    """Yield the files of the metadata, without those that the installer has added."""
    if not installed.files:
        raise FileNotFoundError("its installer has recorded no files")
    for file in sorted(installed.files):
        if file.parts[0].endswith(".dist-info") and _METADATA.fullmatch(path := "/".join(file.parts[1:])):
            yield path, file.read_binary()
    yield "WHEEL", _WHEEL.encode()


def _digest(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
