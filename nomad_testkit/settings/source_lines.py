"""The lines of nomad_sources: which system or disk the embedded EC2 boots for an AMI that only AWS has."""

import re
from dataclasses import dataclass

from nomad_testkit.settings.values import Wrong

KEY = "nomad_sources"
_GUESS = "guess"
_FORMAT = f"AMI = SYSTEM [{_GUESS}] or AMI = URL sha256:CHECKSUM, such as ami-0123456789abcdef0 = ubuntu-22.04"
_CHECKSUM = re.compile(r"sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128}")
# EC2 allows no colon in the name of an AMI, so a prefix cannot be mistaken for one.
_AMI = re.compile(r"[^:=]+|(regex|owner):.+|(tag|filter):[^=]+=.+|(/|arn:)\S+")


@dataclass(frozen=True, slots=True)
class SourceLine:
    """One line.

    >>> SourceLine.parse("tag:Role=base = ubuntu-22.04 guess").ami
    'tag:Role=base'
    """

    ami: str
    """An id, or a part of a lookup; it may have wildcards."""
    system: str = ""
    url: str = ""
    checksum: str = ""
    """With its algorithm, such as ``sha256:...``."""
    is_guess: bool = False

    @classmethod
    def parse(cls, text: str) -> SourceLine:
        """Read a line. Raise Wrong; whether the system is known is for the catalogue to decide."""
        ami = text.partition("://")[0].rpartition("=")[0]
        words = text[len(ami) + 1 :].split()
        if not (ami.strip() and words):
            raise Wrong(_FORMAT)
        if not _AMI.fullmatch(ami := ami.strip()):
            raise Wrong(
                "an id, a name, a parameter, regex:PATTERN, owner:ACCOUNT, tag:KEY=VALUE or filter:NAME=VALUE before "
                "the last ="
            )
        image, *rest = words
        if "://" in image:
            return cls(ami, url=_url(image), checksum=_checksum(rest))
        if rest not in ([], [_GUESS]) or not re.fullmatch(r"\w[\w.-]*", image):
            raise Wrong(_FORMAT)
        return cls(ami, system=image, is_guess=bool(rest))

    @property
    def is_local(self) -> bool:
        """Whether it names a disk on this machine, which is imported even if downloads are off."""
        return self.url.startswith("file:")

    def __str__(self) -> str:
        if self.url:
            return f"{self.ami} = {self.url} {self.checksum}"
        return f"{self.ami} = {self.system}" + (f" {_GUESS}" if self.is_guess else "")


def source_line(text: str) -> str:
    """Read a line, and return it in its usual form."""
    return str(SourceLine.parse(text))


def _url(text: str) -> str:
    if "?" in text or ("@" in text and not text.startswith("file:")):
        raise Wrong("a URL without a login or a query, since it is committed and printed; put the login in ~/.netrc")
    if not re.fullmatch(r"(https?://[^/#]+|file://)/[^#]*[^/#]", text):
        raise Wrong("the URL of a disk, which begins with https://, http:// or file:///")
    return text


def _checksum(words: list[str]) -> str:
    if not _CHECKSUM.fullmatch(text := " ".join(words).lower()):
        raise Wrong("the disk's checksum after its URL: sha256: and the 64 digits of `sha256sum`, or sha512: and 128")
    return text
