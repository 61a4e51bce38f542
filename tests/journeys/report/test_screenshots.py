"""Screenshots of pages, compared with those in `screenshots/`.

Every character is a box of the same width, so the machine's fonts do not matter. The images are reduced to the mean
colour of each 8 by 8 pixels: an antialiased edge disappears in it, and a moved, missing or recoloured part does not.
"""

import base64
import io
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

pytestmark = pytest.mark.ci

EXPECTED = Path(__file__).parent / "screenshots"
SCALE = 8
DIFFERENT = 48
"""The difference of a colour channel, of 255, from which on a block counts."""
MOST = 0.0005
"""The share of blocks that may differ."""


@pytest.fixture(scope="session")
def box_font() -> str:
    """CSS that shows every character as a box."""
    from fontTools.fontBuilder import FontBuilder
    from fontTools.pens.ttGlyphPen import TTGlyphPen

    pen = TTGlyphPen(None)
    pen.moveTo((0, 0))
    for corner in ((0, 500), (600, 500), (600, 0)):
        pen.lineTo(corner)
    pen.closePath()
    blank = TTGlyphPen(None).glyph()
    font = FontBuilder(1000, isTTF=True)
    font.setupGlyphOrder([".notdef", "space", "box"])
    font.setupCharacterMap(dict.fromkeys(range(33, 12287), "box") | {0x20: "space", 0xA0: "space"})
    font.setupGlyf({".notdef": blank, "space": blank, "box": pen.glyph()})
    font.setupHorizontalMetrics({".notdef": (600, 0), "space": (600, 0), "box": (600, 0)})
    font.setupHorizontalHeader(ascent=800, descent=-200)
    font.setupNameTable({"familyName": "Box", "styleName": "Regular"})
    font.setupOS2(sTypoAscender=800, sTypoDescender=-200, usWinAscent=800, usWinDescent=200)
    font.setupPost()
    written = io.BytesIO()
    font.save(written)
    data = base64.b64encode(written.getvalue()).decode()
    face = f"@font-face {{ font-family: Box; src: url(data:font/ttf;base64,{data}); }}"
    # Geometric precision places text alike, whatever the machine's settings for fonts are.
    style = (
        "font-family: Box !important; font-synthesis: none !important; text-rendering: geometricPrecision !important"
    )
    return f"{face} * {{ {style} }}"


def difference(one: Any, other: Any) -> float:
    """Return the share of blocks in which two reduced screenshots differ; 1 for different sizes."""
    from PIL import ImageChops

    if one.size != other.size:
        return 1.0
    red, green, blue = ImageChops.difference(one, other).split()
    blocks = ImageChops.lighter(ImageChops.lighter(red, green), blue).histogram()
    return float(sum(blocks[DIFFERENT:]) / sum(blocks))


@pytest.mark.parametrize("width", [360, 1280])
@pytest.mark.parametrize(
    ("name", "kind"), [("small", "green"), ("red night", "red"), ("green", "faulty"), ("large",) * 2, ("rollout",) * 2]
)
def test_the_page_looks_as_before(
    name: str, kind: str, width: int, opened: Callable[..., Any], box_font: str, tmp_path: Path
) -> None:
    from PIL import Image

    with opened(name, width=width, bypass_csp=True) as page:
        page.add_style_tag(content=box_font)
        assert page.evaluate("document.fonts.load('1rem Box').then(fonts => fonts.length)") == 1
        image = Image.open(io.BytesIO(page.screenshot(full_page=True, animations="disabled"))).convert("RGB")
    found = image.reduce(SCALE)
    file = f"{kind}-{width}.png"
    found.save(tmp_path / file)
    expected = Image.open(EXPECTED / file).convert("RGB") if (EXPECTED / file).is_file() else Image.new("RGB", (0, 0))
    share = difference(found, expected)
    assert share <= MOST, (
        f"{share:.1%} of {tmp_path / file} differs from {EXPECTED / file}, sizes {found.size} and {expected.size}; "
        "copy it there if the page is to look like this"
    )
