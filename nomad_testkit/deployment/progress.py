"""Show progress as lines, and on a terminal a live area below them with one line a host."""

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from typing import TextIO
lazy import io

lazy from rich.console import Console, ConsoleDimensions, Group, RenderableType
lazy from rich.live import Live
lazy from rich.text import Text

from nomad_testkit.cluster.timeline import BOOTING, CONSUL_JOINED, NOMAD_READY, PENDING, PHASES, USER_DATA
lazy from nomad_testkit.deployment.boot import Boot, BootView, HostRow
lazy from nomad_testkit.events import Progress

PREFIX = "nomad_testkit: "

_STYLES = {PENDING: "dim", BOOTING: "yellow", USER_DATA: "cyan", CONSUL_JOINED: "blue", NOMAD_READY: "green"}
_WIDE, _MEDIUM = 92, 60
"""Minimum terminal columns for a host's full line, and for its line with the group."""


class LiveProgress:
    """Shows lines of progress, and a boot in a live area below them.

    `write` shows one line. `terminal` opens the terminal for the live area, or returns None; then only lines are shown.
    With `quiet` only multi-line text is shown, such as how to reach a cluster that is left up. With `redirect`, output
    printed meanwhile appears above the live area.
    """

    def __init__(
        self,
        write: Progress,
        terminal: Callable[[], TextIO | None],
        *,
        quiet: bool = False,
        color: bool = True,
        redirect: bool = False,
        prefix: str = PREFIX,
    ) -> None:
        self._write, self._terminal, self._prefix = write, terminal, prefix
        self._quiet, self._color, self._redirect = quiet, color, redirect
        self._console: Console | None = None
        self._shown = float("-inf")

    @property
    def silent_seconds(self) -> float:
        """The seconds since the last line; 0 while a live area is shown."""
        return time.monotonic() - self._shown if self._console is None else 0.0

    def __call__(self, line: str) -> None:
        """Show one line with the prefix, or several without it. A deployment goes on if nobody reads them any more."""
        single = "\n" not in line
        if self._quiet and single:
            return
        text, self._shown = f"{self._prefix}{line}" if single else line, time.monotonic()
        if self._console is None:
            with suppress(BrokenPipeError):
                self._write(text)
        else:
            self._console.print(text, markup=False, highlight=False, soft_wrap=True)

    @contextmanager
    def area(self, boot: Boot) -> Iterator[None]:
        """Show a boot while the block runs; on success the area disappears, on failure its last state stays."""
        file = None if self._quiet or self._console is not None else self._terminal()
        if file is None:
            yield
            return

        console = _console(file, color=self._color)
        live = Live(
            get_renderable=lambda: render(
                boot.view(), console.width, console.height, ascii_only=console.options.ascii_only
            ),
            console=console,
            refresh_per_second=1,  # the hosts need the processor
            redirect_stdout=self._redirect,
            redirect_stderr=self._redirect,
        )
        self._console, boot.is_shown = console, True
        try:
            with live:
                yield
                live.transient = True
        finally:
            self._console, boot.is_shown = None, False
            with suppress(OSError):
                file.close()


def show_boot(progress: Progress, boot: Boot) -> AbstractContextManager[None]:
    """Show a boot while the context lasts, live if the progress is a LiveProgress."""
    return progress.area(boot) if isinstance(progress, LiveProgress) else nullcontext()


@contextmanager
def live_progress(stream: TextIO, *, quiet: bool = False, color: bool = True) -> Iterator[LiveProgress]:
    """Yield a progress display that writes to a stream, such as standard error, for programs that call the library.

    >>> with live_progress(sys.stderr) as progress, deployed(settings, example, target=target, progress=progress):
    ...     pass  # doctest: +SKIP
    """

    def write(line: str) -> None:
        print(line, file=stream, flush=True)

    yield LiveProgress(write, lambda: duplicate(stream), quiet=quiet, color=color, redirect=True)


def duplicate(stream: TextIO) -> TextIO | None:
    """Open the terminal behind a stream a second time, or return None if nothing on it can be redrawn."""
    # A CI log is read later, even if it looks like a terminal; a dumb terminal cannot move its cursor.
    if os.environ.get("CI") or os.environ.get("TERM", "").lower() in ("dumb", "unknown"):
        return None
    try:
        if not stream.isatty():
            return None
        return _forgiving_terminal(os.dup(stream.fileno()), stream.encoding)
    except OSError, ValueError:
        return None


def render(view: BootView, width: int, height: int, *, ascii_only: bool = False) -> RenderableType:
    """Render a boot on a terminal of this size: a title, one line a host, and what is awaited.

    If there is no room for every host, those that are ready are left out first.
    """
    times = f"{view.elapsed:.0f} s so far, at most {view.left:.0f} s more"
    head = [f"{view.title}: {times}"] if len(view.title) + 2 + len(times) < width else [view.title, times]
    foot = [_text(f"{count} of {group} not launched yet", "dim") for group, count in view.missing.items()]
    if view.awaited:
        foot.append(_text(f"waiting for {view.awaited}" + (f": {view.seen}" if view.seen else ""), "italic"))
    rows, room = list(view.rows), height - len(head) - len(foot)
    if len(rows) > room:
        last = sorted(rows, key=lambda row: row.ready)[max(0, room - 1) :]
        rows = [row for row in rows if row not in last]
        foot.insert(0, _text(f"and {len(last)} more hosts, {sum(row.ready for row in last)} of them ready", "dim"))
    hosts = _columns([_cells(row, width, "#." if ascii_only else "━─") for row in rows])
    return Group(*(_text(line, "bold") for line in head), *hosts, *foot)


def _cells(row: HostRow, width: int, bar: str) -> list[Text]:
    host = row.host
    style = "red" if row.state else _STYLES[host.phase]
    done = PHASES.index(host.phase) + 1
    phase = _text(row.state or host.phase, style)
    cells = [_text(host.instance_id), phase, _text(f"{row.phase_seconds:.0f} s")]
    if width >= _MEDIUM:
        steps = _text(bar[0] * done, style)
        steps.append(bar[1] * (len(PHASES) - done), "dim")
        cells = [_text(host.group), cells[0], steps, *cells[1:]]
    if width >= _WIDE:
        ahead = f"waits for {row.awaited}" if row.awaited else ""
        cells = [*cells[:2], _text(host.private_ip), _text(host.zone, "dim"), *cells[2:], _text(ahead, "dim")]
    return cells


def _columns(rows: Sequence[Sequence[Text]]) -> list[Text]:
    """Join the cells of each row into aligned columns; rich's tables take ten times as long."""
    widths = [max(cell.cell_len for cell in column) for column in zip(*rows, strict=True)]
    lines = []
    for row in rows:
        line = _text("")
        for cell, width in zip(row, widths, strict=True):
            line.append_text(cell).append(" " * (width - cell.cell_len + 1))
        lines.append(line)
    return lines


def _text(content: str, style: str = "") -> Text:

    return Text(content.replace("\n", " "), style, no_wrap=True, overflow="ellipsis")


def _console(file: TextIO, *, color: bool) -> Console:

    class Terminal(Console):
        """A console that never hides the cursor, so that nothing has to restore it, and knows its own size."""

        def show_cursor(self, show: bool = True) -> bool:
            return False

        @property
        def size(self) -> ConsoleDimensions:
            # rich asks the standard streams, which pytest has replaced by files.
            try:
                columns, lines = os.get_terminal_size(file.fileno())
            except OSError, ValueError:
                columns = lines = 0
            return ConsoleDimensions(columns or 80, lines or 25)

        @size.setter
        def size(self, new_size: tuple[int, int]) -> None:
            raise NotImplementedError("the terminal's size cannot be set")

    # Explicit, because FORCE_COLOR and the like make rich take any file for a terminal.
    return Terminal(file=file, force_terminal=True, force_interactive=True, no_color=None if color else True)


def _forgiving_terminal(descriptor: int, encoding: str) -> TextIO:
    """Open a terminal whose write errors are ignored: it may be closed at any time."""

    class File(io.TextIOWrapper):
        def write(self, text: str) -> int:
            with suppress(OSError):
                super().write(text)
            return len(text)

        def flush(self) -> None:
            with suppress(OSError):
                super().flush()

    return File(io.BufferedWriter(io.FileIO(descriptor, "w")), encoding=encoding, errors="replace")
