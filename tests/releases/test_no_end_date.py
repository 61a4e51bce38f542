"""The compatibility promise has no end date: no text of the product announces a removal or a refusal."""

import re
from pathlib import Path

import pytest

CHECKOUT = Path(__file__).parents[2]
TEXTS = ("*.md", "docs/**/*.md", "docs/*.py", "examples/**/*.md", "examples/**/*.toml", "nomad_testkit/**/*.py")
_RELEASE = r"(?:(?:release|version) \d+\.\d+|\b0\.\d+|(?:next|later|future|coming) (?:\w+ )?(?:release|version)s?)"
_ENDS = r"(?:refus|reject|remov|drop|requir|delet|stop|no longer|an error|go away)"
ANNOUNCEMENT = re.compile(
    rf"{_RELEASE},? (?:\w+ )?(?:will|may) (?:be |become )?{_ENDS}"
    rf"|(?:will|may|to) (?:be |become )?{_ENDS}[^.]{{0,40}} (?:in|with|from|by) (?:a |the )?{_RELEASE}"
    rf"|until {_RELEASE}|release will {_ENDS}|will be (?:removed|refused|dropped)"
    r"|at least \w+ (?:more )?(?:minor|major) (?:version|release)",
    re.IGNORECASE,
)


def announcements(text: str) -> list[str]:
    """Find them across line breaks, also in comments and in the parts of a long string."""
    return ANNOUNCEMENT.findall(re.sub(r' *"?\s*\n\s*(?:f?"|# )?', " ", text))


@pytest.mark.parametrize(
    "text",
    [
        "they warn,\n  and 0.4\n  will refuse them",
        'f"Release 0.4 will "\n    f"require it"',
        "Until release 0.4 refuses them again they are a warning",
        "works for at least one more minor version",
        "What a release will refuse is a warning in the release before",
        "it will be removed",
        "this may become an error in a future release",
    ],
)
def test_an_announcement_is_found(text: str) -> None:
    assert announcements(text)


@pytest.mark.parametrize("pattern", TEXTS)
def test_no_text_announces_a_removal_or_a_refusal(pattern: str) -> None:
    texts = {str(path.relative_to(CHECKOUT)): path.read_text(encoding="utf-8") for path in CHECKOUT.glob(pattern)}
    assert texts
    assert {name: found for name, text in texts.items() if (found := announcements(text))} == {}
