"""Show the steps and the long waits of the base's process on the review's screen."""

import json
from functools import partial

from nomad_testkit.events import Progress
from nomad_testkit.nightly.output.screen import Screen


class BaseScreen(Screen):
    """The screen of the base's process. Its output only goes to the review's log, so it sends these lines apart."""

    def __init__(self, send: Progress) -> None:
        super().__init__(partial(print, flush=True), verbose=True)
        self._send = send

    def step(self, name: str, what: str) -> None:
        """Also send it to the review."""
        super().step(name, what)
        self._send(json.dumps({"step": name, "text": what}))

    def waiting(self, line: str) -> None:
        """Also send it to the review."""
        super().waiting(line)
        self._send(json.dumps({"text": line}))


def show_sent(screen: Screen, lines: str) -> None:
    """Show what a `BaseScreen` has sent. Its failures are not among that: they would look like the branch's."""
    for sent in map(json.loads, lines.splitlines()):
        if "step" in sent:
            screen.step("base", f"{sent['step']}: {sent['text']}")
        else:
            screen.waiting(f"on the base, {sent['text'].removeprefix('waiting ')}")
