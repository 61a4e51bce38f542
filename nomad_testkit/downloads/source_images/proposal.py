"""Propose a line of nomad_sources from what a repository reveals about an image."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.downloads.source_images.mapping import key_of
from nomad_testkit.settings.source_lines import SourceLine

_UBUNTU, _DEBIAN, _AMAZON = "ubuntu-22.04", "debian-12", "amazon-linux-2023"
"""The release that is guessed for each distribution."""
_LOGINS = {"ubuntu": _UBUNTU, "admin": _DEBIAN, "debian": _DEBIAN, "ec2-user": _AMAZON}
_DISTRIBUTIONS = {"ubuntu|canonical": _UBUNTU, "debian": _DEBIAN, "amzn|amazon ?linux": _AMAZON}
_RELEASES = {
    **{
        rf"{code}|ubuntu[a-z ]*{number[:2]} ?{number[3:]}|{re.escape(number)}(?!\.\d\d)": f"ubuntu-{number}"
        for number, code in catalogue.UBUNTU.items()
    },
    **{rf"ubuntu ?{one[:2]}(?![. ]\d)": f"ubuntu-{one}" for one in catalogue.UBUNTU if one.endswith(".04")},
    "bookworm|debian ?12": "debian-12",
    "trixie|debian ?13": "debian-13",
    "(al|amzn|amazon ?linux) ?2023": _AMAZON,
    "(al|amzn|amazon ?linux) ?2|amazon linux extras": "amazon-linux-2",
}
_OTHER_SYSTEMS = (
    r"(centos|rhel|red ?hat|rocky|alma|fedora|suse|sles|flatcar|coreos|bottlerocket|alpine|nixos|freebsd|windows)"
    r"(linux)?\d*|oracle ?linux|bullseye|buster|stretch|debian ?(9|10|11)|trusty|ubuntu ?14(04)?|amzn ami"
)
_PACKAGE_MANAGERS = {r"\bapt(-get)?[ :]": _UBUNTU, r"\b(yum|dnf)[ :]": _AMAZON}


@dataclass(frozen=True)
class Clues:
    """What a repository has beside a lookup."""

    comments: str = field(default="", repr=False)
    labels: str = ""
    """The names of the blocks and files that use the image."""
    login: str = ""
    commands: str = field(default="", repr=False)


@dataclass(frozen=True, slots=True)
class Proposal:
    """A line, and the clue that it rests on."""

    line: SourceLine
    basis: str


def propose(lookup: Lookup, clues: Clues) -> Proposal | None:
    """Return a line with a known system; None without a clue, or if the image is of another system.

    >>> print(propose(Lookup(image_id="ami-0123abcd"), Clues(login="ubuntu")).line)
    ami-0123abcd = ubuntu-22.04 guess
    """

    def proposal(system: str, basis: str, *, is_guess: bool = True) -> Proposal:
        return Proposal(SourceLine(key_of(lookup), system, is_guess=is_guess), basis)

    own = " ".join((*lookup.names, *lookup.regexes, lookup.parameter, *lookup.others))
    statements = {"its name": own, "the text beside it": clues.comments}
    texts = {**statements, "the names around it": clues.labels}
    by_login = _LOGINS.get(clues.login, "")
    for basis, text in texts.items():
        # A comment or a label may be left from an earlier image, which the login would contradict.
        if (system := _only(_RELEASES, text)) and (text is own or _is_same_vendor(system, by_login)):
            return proposal(system, basis, is_guess=basis not in statements)
        if _mentions(_OTHER_SYSTEMS, text):
            return None
    if _mentions(f"{_OTHER_SYSTEMS}|core", clues.login):
        return None
    managers = [system for pattern, system in _PACKAGE_MANAGERS.items() if re.search(pattern, clues.commands)]
    guesses = [
        (_only(_DISTRIBUTIONS, own), "its name"),
        (by_login, f"the SSH user {clues.login}"),
        (_LOGINS.get(catalogue.usual_login(lookup), ""), "its owner"),
        *((_only(_DISTRIBUTIONS, text), basis) for basis, text in texts.items()),
        (managers[0] if len(managers) == 1 else "", "the package manager"),
    ]
    for system, basis in guesses:
        if system and (named := _only(_RELEASES, clues.commands)) and _is_same_vendor(named, system):
            return proposal(named, f"{basis} and the scripts")
        if system:
            return proposal(system, basis)
    return None


def disk_line(lookup: Lookup) -> str:
    """Return a line for a disk, with placeholders for what is not known."""
    url = catalogue.likely_url(lookup)
    return f"{key_of(lookup)} = {url if url and '*' not in url else 'https://REPLACE_ME/disk.qcow2'} sha256:REPLACE_ME"


def _only(systems: Mapping[str, str], text: str) -> str:
    """Return the one system that a text mentions; empty for none or several."""
    found = {system for pattern, system in systems.items() if _mentions(pattern, text)}
    return found.pop() if len(found) == 1 else ""


def _mentions(pattern: str, text: str) -> bool:
    words = re.sub(r"[-_/* \t]+", " ", text.lower().replace("\\", ""))
    words = re.sub(r"(?<=ubuntu)(?=\d)", " ", words)
    return re.search(rf"(?<![a-z0-9])(?<!\d\.)(?:{pattern})(?![a-z0-9])", words) is not None


def _is_same_vendor(system: str, other: str) -> bool:
    return not other or system.partition("-")[0] == other.partition("-")[0]
