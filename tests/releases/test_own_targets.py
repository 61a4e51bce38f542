"""A target that a user wrote for an earlier release keeps its guards."""

import re
from pathlib import Path

import pytest

from nomad_testkit.targets.base import Target, is_real_account

HERE = Path(__file__).parent
EMULATOR = {"name": "ours", "time_limit": None, "endpoint_url": "http://127.0.0.1:5000"}


@pytest.mark.parametrize("bases", [(Target,), ()], ids=["a subclass", "only its members"])
@pytest.mark.parametrize(
    ("members", "is_guarded"),
    [
        ({}, False),
        ({"time_limit": 3600.0}, True),
        ({"endpoint_url": None}, True),
        ({"name": "aws"}, True),
        ({"time_limit": 3600.0, "is_real_account": None}, True),
        ({"time_limit": 3600.0, "is_real_account": False}, False),
        ({"is_real_account": True}, True),
    ],
)
def test_a_target_is_guarded_in_doubt(bases: tuple[type, ...], members: dict[str, object], is_guarded: bool) -> None:
    assert is_real_account(type("Own", bases, {**EMULATOR, **members})()) is is_guarded


def test_no_code_expects_a_newer_member_of_a_target() -> None:
    """A new member needs a function with a fallback, like `is_real_account`."""
    released = re.findall(r"targets\.Target\.(\w+)", (HERE / "0.4/surface.txt").read_text())
    newer = [name for name in dir(Target) if not name.startswith("_") and name not in released]
    use = re.compile(rf"target\)?\.({'|'.join(newer)})\b")
    assert [path for path in (HERE.parents[1] / "nomad_testkit").rglob("*.py") if use.search(path.read_text())] == []
