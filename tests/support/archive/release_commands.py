"""List the command lines that the pages of a checkout show, without their pipes and redirections.

`archive_release` gives it the checkout of a release, and stores what it prints as ``commands.txt``.
"""

import re
import shlex
import sys
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path


def command_lines(page: str) -> Iterator[str]:
    """Yield each call of nomad-testkit in the shell blocks of a page."""
    for block in re.findall(r"```bash\n(.*?)```", page, re.DOTALL):
        for line in re.findall(r"^(?:sudo )?(nomad-testkit .*)", block.replace("\\\n", " "), re.MULTILINE):
            words = shlex.split(line, comments=True)
            yield shlex.join(takewhile(lambda word: not re.match(r"[|&<>]|2>", word), words))


if __name__ == "__main__":
    checkout = Path(sys.argv[1])
    pages = [checkout / "README.md", *checkout.glob("docs/**/*.md"), *checkout.glob("examples/**/*.md")]
    print(*sorted({line for page in pages for line in command_lines(page.read_text())}), sep="\n")
