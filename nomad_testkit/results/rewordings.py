"""Translate stored acceptances into today's words. They are translated once, when their file is read."""

import re

REWORDED = {
    r"so it lacks the rights": "so it is missing the rights",
    r"\bit lacks the tag ": "it is missing the tag ",
    r" lacks the plugin ": " is missing the plugin ",
    # It is as long as before: a long item is cut at a fixed place, and has a checksum of the rest.
    r" lacks (\S+) thing\(s\) that are needed": r" is missing \1 of the requirements",
    r"the driver (\S+) is healthy on only ([^;]+)": r"only \2 have a healthy driver \1",
    r"(?<=[#>]) sees no peers": " reports no peers",
    r"(bound rule of <id>)( or <id>)+": r"\1",
    r"(`systemctl reload \S+` exited with [\d#]+: ).*--help.*": r"\1its command prints a usage text",
}
"""For each of our messages that has changed, a pattern of its earlier words, and today's. Rows are never removed.

A pattern must match nothing that is said today, or a new acceptance of that would not cover it.
"""


def reworded(text: str) -> str:
    """Return a stored subject or value in today's words."""
    for earlier, today in REWORDED.items():
        text = re.sub(earlier, today, text)
    return text
