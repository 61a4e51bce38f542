"""Why an image could not be fetched: the kind of problem, in the registry's own words."""

import re
from dataclasses import dataclass
from enum import StrEnum

from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.errors import ImageError


class ProblemKind(StrEnum):
    """What a problem is; each value has the sentence that reports it."""

    MISSING = "the registry {registry} does not have the image {image}"
    DENIED = "the registry {registry} denied access"
    LIMITED = "the registry {registry} limits the rate of pulls"
    UNREACHABLE = "this machine cannot reach the registry {registry}"
    FAILING = "the registry {registry} fails to send images"
    IN_AWS = "the registry {registry} is in AWS"
    UNUSABLE = "the image {image} cannot be used here"


_LOG_IN = (
    "Log in on this machine with `sudo docker login {registry}` or `sudo skopeo login {registry}`; a token that can "
    'only pull is enough. For CI, see "Private images" in docs/how-to/docker.md.'
)
_LOAD = "the image with this machine's Docker or Podman, which are asked first."
_REMEDIES = {
    ProblemKind.MISSING: "Correct the tag, or push the image before the job uses it.",
    ProblemKind.DENIED: f"{_LOG_IN} A registry may also deny a name that does not exist.",
    ProblemKind.LIMITED: _LOG_IN,
    ProblemKind.UNREACHABLE: f"Check this machine's network and HTTPS_PROXY, or pull or build {_LOAD}",
    ProblemKind.FAILING: f"Try again later, or pull or build {_LOAD}",
    ProblemKind.IN_AWS: f"Pull {_LOAD}",
    ProblemKind.UNUSABLE: "`nomad-testkit image load` or nomad_registry.load() gives hosts an image under any name.",
}
_MIRRORS = re.compile(r"\(Mirrors also failed: .*\]\): \S+ ")
_OF_MANIFEST = re.compile(r".*?reading manifest \S+ in (?P<location>[^\s/]+)\S* ")
_OF_TRANSPORT = re.compile(r'pinging container registry|\b(Get|Head|Post) "https?://')
_BREAKS = re.compile(
    r"(HTTP status|status code[a-z ]*|StatusCode):? 5\d\d|unexpected EOF|connection reset|stream error|: EOF|GOAWAY"
    r"|(reading|fetching) blob.*timeout|Digest did not match"
)
_LIMITS = re.compile(r"(?i)too ?many ?requests|rate.?limit|\b429\b")
_DENIES = re.compile(
    r"(?i)authori[sz]|authenticat|auth token|bearer token|denied|forbidden|permission|credential|log ?in\b|password"
    r"|not allowed|blocked|policy|\b40[13]\b"
)
_OF_MACHINE = re.compile(r"\b(open|write|mkdir|rename|sync) /")
_OTHER_REFUSAL = re.compile(r"(?i)^(unsupported|unavailable)\b|(HTTP( status:)?|StatusCode:) (?!404|410)\d{3}\b")


@dataclass(frozen=True, slots=True)
class Problem:
    """Why an image could not be fetched."""

    image: Reference
    kind: ProblemKind
    quote: str
    """What the registry or the network has reported."""

    @classmethod
    def reported(cls, image: Reference, said: str) -> Problem:
        """Read an error of skopeo.

        It does not print the status of a response, and each registry has its own words for a missing tag. So that is
        whatever a registry responds to the request for a manifest, unless it is known as something else.
        """
        said = _MIRRORS.sub("", said)
        of_manifest = _OF_MANIFEST.match(said)
        quote = said[of_manifest.end() :] if of_manifest else said
        # The image may be called team/login:403.
        repository, version = re.escape(image.repository), re.escape(image.version)
        words = re.sub(rf"(?<=://)\S+|(?<![\w-]){repository}(?![\w-])\S*|(?<=[Tt]ag ){version}|sha256:\w+", "", quote)
        if _OF_MACHINE.search(words):
            kind = ProblemKind.UNUSABLE
        elif _OF_TRANSPORT.search(words) and not _BREAKS.search(said):
            kind = ProblemKind.UNREACHABLE
        elif _BREAKS.search(said):
            kind = ProblemKind.FAILING
        elif _LIMITS.search(words):
            kind = ProblemKind.LIMITED
        elif _DENIES.search(words) and not re.search(r"(HTTP|StatusCode:) 404\b", words):
            kind = ProblemKind.DENIED
        elif of_manifest and not _OTHER_REFUSAL.search(words):
            kind = ProblemKind.MISSING
        else:
            kind = ProblemKind.FAILING if of_manifest or "blob" in words else ProblemKind.UNUSABLE
        return cls(image, kind, quote)

    @property
    def summary(self) -> str:
        """What is wrong, without the quote; all images of a registry that has a problem share it."""
        return self.kind.format(registry=self.image.registry, image=self.image)

    @property
    def remedy(self) -> str:
        """What to do about it."""
        return _REMEDIES[self.kind].format(registry=self.image.registry)

    def fields(self) -> dict[str, str]:
        """Return it as JSON, for `from_fields`."""
        return {"image": self.image.full, "kind": self.kind.name, "quote": self.quote}

    @classmethod
    def from_fields(cls, fields: dict[str, str]) -> Problem:
        """Read the result of `fields`."""
        return cls(Reference.parse(fields["image"]), ProblemKind[fields["kind"]], fields["quote"])

    def __str__(self) -> str:
        return f"{self.summary}: {self.quote}"


class FetchError(ImageError):
    """An image could not be fetched."""

    def __init__(self, problem: Problem) -> None:
        super().__init__(str(problem))
        self.problem = problem


def may_pass(said: str) -> bool:
    """Return whether an error of skopeo is worth another attempt."""
    return bool(_BREAKS.search(said))


def location_in(said: str) -> str:
    """Return the host that has refused a manifest, by an error of skopeo; never that of a mirror. Empty if none has."""
    found = _OF_MANIFEST.match(_MIRRORS.sub("", said))
    return found["location"] if found else ""
