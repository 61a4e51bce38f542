"""The page in a real Chromium: on phones and desktops, dark, printed, by keyboard and with a screen reader."""

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import pytest
from support.fakes.made_reports import instance

pytestmark = pytest.mark.ci

if TYPE_CHECKING:
    from playwright.sync_api import Locator, Page

OpenPage = Callable[..., Any]
PHONE, DESK = 360, 1280
NAMES = ("green", "red", "red night", "large", "interrupted", "audited", "rollout", "without")


def box(found: Locator) -> dict[str, float]:
    """Return the edges of an element in pixels."""
    at = found.bounding_box()
    assert at is not None, f"{found} is not shown"
    return {"left": at["x"], "top": at["y"], "right": at["x"] + at["width"], "bottom": at["y"] + at["height"]}


def brightness(page: Page, selector: str, which: str) -> float:
    """Return the brightness of a colour, from 0 to 255."""
    colour = page.locator(selector).first.evaluate(f"found => getComputedStyle(found).{which}")
    red, green, blue = map(float, re.findall(r"[\d.]+", colour)[:3])
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("width", [PHONE, DESK])
def test_nothing_is_wider_than_the_window(name: str, width: int, opened: OpenPage) -> None:
    with opened(name, width=width, unfolded=True) as page:
        assert page.evaluate("document.documentElement.scrollWidth") == width
        outside = page.evaluate(
            """() => [...document.querySelectorAll("main *:not(.sr)")]
                .filter(one => one.getBoundingClientRect().right > innerWidth + 0.5)
                .filter(one => !one.closest(".stack thead, .sr"))
                .map(one => one.outerHTML.slice(0, 90))"""
        )
        assert outside == []


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize(("width", "scheme"), [(PHONE, "light"), (DESK, "dark")])
def test_axe_finds_nothing(name: str, width: int, scheme: str, opened: OpenPage) -> None:
    from axe_playwright_python.sync_playwright import Axe

    with opened(name, width=width, scheme=scheme, unfolded=True) as page:
        found = Axe().run(page).response
    violations = [
        (one["id"], one["help"], node["html"][:120], node["any"][:1])
        for one in found["violations"]
        for node in one["nodes"]
    ]
    assert violations == []
    passed = {one["id"] for one in found["passes"]}
    assert {"color-contrast", "landmark-one-main", "page-has-heading-one", "region"} <= passed


def test_dark_is_dark_and_light_is_light(opened: OpenPage) -> None:
    for scheme, paper, ink in (("light", (200, 256), (0, 80)), ("dark", (0, 60), (180, 256))):
        with opened("green", scheme=scheme) as page:
            for selector in ("body", ".card"):
                assert paper[0] <= brightness(page, selector, "backgroundColor") < paper[1]
            assert ink[0] <= brightness(page, "body", "color") < ink[1]
            assert ink[0] <= brightness(page, ".zone b", "color") < ink[1]


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_printed_everything_is_unfolded_on_white(scheme: str, opened: OpenPage) -> None:
    with opened("green", scheme=scheme) as page:
        hidden = page.locator("details:not([open]) td").first
        assert hidden.bounding_box() is None or not hidden.is_visible()
        page.emulate_media(media="print", color_scheme=scheme)
        assert not page.locator("nav").is_visible()
        assert brightness(page, "body", "backgroundColor") == pytest.approx(255)
        for cell in page.locator("details td").all():
            assert box(cell)["bottom"] > box(cell)["top"]
            assert cell.is_visible()
        printed: bytes = page.pdf(format="A4", print_background=True)
        assert printed.startswith(b"%PDF-")
        assert len(re.findall(rb"/Type\s*/Page\b", printed)) in range(3, 12)


@pytest.mark.parametrize("name", ["green", "red", "red night", "large"])
def test_no_printed_page_is_almost_empty_and_links_are_told_once(name: str, opened: OpenPage) -> None:
    import pypdfium2

    with opened(name) as page:
        printed = pypdfium2.PdfDocument(page.pdf(format="A4", print_background=True))
    filled, text = [], ""
    for sheet in printed:
        words = sheet.get_textpage()
        lowest = min(words.get_charbox(number)[1] for number in range(words.count_chars()))
        filled.append(1 - lowest / sheet.get_height())
        text += words.get_text_range()
    assert min(filled[:-1]) > 0.7
    assert filled[-1] > 0.2
    assert text.count("Evidence: artifacts/nt-20260921-00000a/test_it") == (name == "red")
    assert "file://" not in text
    assert "Why it failed" not in text


@pytest.mark.parametrize("width", [DESK, 794])  # the second is that of A4
@pytest.mark.parametrize("name", ["green", "red night", "large", "rollout"])
def test_tables_do_not_break_words(name: str, width: int, opened: OpenPage) -> None:
    with opened(name, width=width, unfolded=True) as page:
        broken = page.evaluate(
            r"""() => {
                const found = [], range = document.createRange();
                const texts = document.createTreeWalker(document.querySelector("main"), NodeFilter.SHOW_TEXT);
                for (let text; (text = texts.nextNode()); ) {
                    if (!text.parentElement.closest(".table") || text.parentElement.closest(".sr")) continue;
                    for (const word of text.data.matchAll(/[^\s-]+/g)) {
                        range.setStart(text, word.index);
                        range.setEnd(text, word.index + word[0].length);
                        if (range.getClientRects().length > 1) found.push(word[0]);
                    }
                }
                return found;
            }"""
        )
        assert broken == []


@pytest.mark.parametrize("media", ["screen", "print"])
def test_names_and_ids_of_hosts_are_whole(media: Any, opened: OpenPage) -> None:
    with opened("green", width=794, unfolded=True) as page:  # the width of A4
        page.emulate_media(media=media)
        lines = page.evaluate(
            """() => [...document.querySelectorAll(".hosts tbody :is(th, code)")]
                .map(one => { const range = document.createRange(); range.selectNodeContents(one); return range; })
                .map(range => range.getClientRects().length)"""
        )
        assert lines == [1] * 2 * (9 + 3)


def test_by_keyboard(opened: OpenPage) -> None:
    with opened("green") as page:
        page.keyboard.press("Tab")
        skip = page.locator(":focus")
        assert skip.inner_text() == "Skip to the content"
        assert box(skip)["left"] >= 0
        page.keyboard.press("Enter")
        assert page.evaluate("document.activeElement.id") == "main"
        reached: list[str] = []
        for _ in range(60):
            page.keyboard.press("Tab")
            focused = page.locator(":focus")
            if focused.count() == 0:
                break
            reached.append(focused.evaluate("one => one.tagName"))
            outline = focused.evaluate("one => getComputedStyle(one).outlineStyle + getComputedStyle(one).outlineWidth")
            assert outline == "solid3px"
            if reached[-1] == "SUMMARY" and focused.locator("xpath=..").get_attribute("class") == "test":
                break
        assert reached[-1] == "SUMMARY"
        table = page.locator("details.test").first.locator("table")
        assert not table.is_visible()
        page.keyboard.press("Enter")
        assert table.is_visible()


def test_a_host_and_a_test_are_found_by_keyboard(opened: OpenPage) -> None:
    with opened("large") as page:
        cells, tests = page.locator(".zone .cells li:visible"), page.locator("details.test:visible")
        assert (cells.count(), tests.count()) == (50, 1)
        page.keyboard.press("/")
        page.keyboard.type("clients-46")
        assert (cells.count(), tests.count()) == (1, 0)
        assert page.locator(f"#host-{instance(50)}").is_visible()  # in the table, which was folded
        page.keyboard.press("Escape")
        page.keyboard.type("passed forms")
        assert (cells.count(), tests.count()) == (0, 1)
        page.keyboard.type("?")
        assert page.locator(".find output").inner_text() == "nothing found"


def test_the_command_that_runs_a_test_again_is_copied(opened: OpenPage) -> None:
    with opened("red night", permissions=["clipboard-read", "clipboard-write"]) as page:
        page.get_by_text("The command that runs it again").first.click()
        page.get_by_role("button", name="Copy").first.click()
        page.get_by_role("button", name="Copied").wait_for()
        copied = page.evaluate("navigator.clipboard.readText()")
        assert copied == "pytest tests/test_separate.py::test_0 --nomad-clients 6"


def test_what_a_screen_reader_is_told(opened: OpenPage) -> None:
    with opened("green", unfolded=True) as page:
        assert page.get_by_role("navigation", name="Sections").count() == 1
        host = page.get_by_role("figure", name="us-east-1a").get_by_role("listitem").first
        told = " ".join(host.inner_text().split())
        assert (
            told
            == f"servers-0 Consul and Nomad server {instance(1)} 172.31.0.4 Consul leader Nomad leader 0 allocations"
        )
        phases = page.get_by_role("row", name="servers-0 us-east-1a pending 0.3 s booting 4.6 s").first
        assert phases.is_visible()
        checks = page.get_by_role("table", name="What was checked, and what was seen").first
        assert checks.get_by_role("columnheader").all_inner_texts() == ["Check", "Wanted", "Seen", "Where", "Took"]
        assert checks.get_by_role("rowheader", name="RaftPeers consul held").count() == 1
        assert page.get_by_role("heading", level=1).count() == 1


def test_links_lead_to_hosts_tests_and_evidence(opened: OpenPage) -> None:
    with opened("green") as page:
        row = page.locator(f"#host-{instance(1)}")
        assert not row.is_visible()
        page.locator(f".faults a[href='#host-{instance(1)}']").first.click()
        row.wait_for(state="visible")  # the folded table opens by itself
        assert box(row)["top"] < 900
    with opened("red") as page:
        page.get_by_text("2 files").click()
        page.get_by_role("link", name="servers-i-1/nomad journal.log").click()
        page.wait_for_url("**/nomad%20journal.log")
        assert page.locator("body").inner_text() == "x"
    with opened("red", unfolded=True) as page:
        page.get_by_role("link", name="javascript:alert(1)").evaluate("one => one.click()")
        page.wait_for_url("**/javascript%3Aalert%281%29")
