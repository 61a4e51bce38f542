"""The names of container images, read as Docker reads them."""

import re
from dataclasses import dataclass

from nomad_testkit.errors import UsageError

DOCKER_HUB = "docker.io"
_HUB_HOSTS = ("index.docker.io", "registry-1.docker.io", "registry.hub.docker.com")
_LABEL = r"[a-z0-9](?:[a-z0-9-]*[a-z0-9])?"
_REGISTRY = re.compile(rf"{_LABEL}(?:\.{_LABEL})*(?::(?P<port>[0-9]{{1,5}}))?")
_COMPONENT = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_REST = re.compile(
    rf"(?P<repository>{_COMPONENT}(?:/{_COMPONENT})*)(?::(?P<tag>\w[\w.-]{{0,127}}))?"
    r"(?:@(?P<digest>sha256:[0-9a-f]{64}))?",
    re.ASCII,
)
_HTTPS, _LAST_PORT = 443, 65535


@dataclass(frozen=True, slots=True)
class Reference:
    """The full name of an image; `str` gives the short one.

    >>> Reference.parse("redis")
    Reference(registry='docker.io', repository='library/redis', version='latest')
    >>> str(Reference.parse("index.docker.io/library/redis:7"))
    'redis:7'
    """

    registry: str
    """A host name, with its port unless that is 443."""
    repository: str
    version: str
    """A tag or a digest."""

    @classmethod
    def parse(cls, name: str) -> Reference:
        """Read a name; a digest wins over a tag. Raises UsageError."""
        first, slash, rest = name.partition("/")
        if not (slash and ("." in first or ":" in first or first == "localhost")):
            first, rest = DOCKER_HUB, name
        registry = first.lower().removesuffix(f":{_HTTPS}")
        where, found = _REGISTRY.fullmatch(registry), _REST.fullmatch(rest)
        if not (where and found and 0 < int(where["port"] or _HTTPS) <= _LAST_PORT):
            raise UsageError(f"found {name!r}, expected the name of an image, such as redis:7 or ghcr.io/team/app:1")
        registry, repository = DOCKER_HUB if registry in _HUB_HOSTS else registry, found["repository"]
        if registry == DOCKER_HUB and "/" not in repository:
            repository = f"library/{repository}"
        return cls(registry, repository, found["digest"] or found["tag"] or "latest")

    @property
    def host(self) -> str:
        """The registry's host name."""
        return self.registry.partition(":")[0]

    @property
    def port(self) -> int:
        """The registry's port."""
        return int(self.registry.partition(":")[2] or _HTTPS)

    @property
    def is_pinned(self) -> bool:
        """Whether it has a digest."""
        return ":" in self.version

    @property
    def suffix(self) -> str:
        """The version as it follows a repository: ``:7`` or ``@sha256:…``."""
        return f"{'@' if self.is_pinned else ':'}{self.version}"

    @property
    def full(self) -> str:
        """The name with its registry."""
        return f"{self.place}{self.suffix}"

    @property
    def place(self) -> str:
        """The repository with its registry."""
        return f"{self.registry}/{self.repository}"

    def __str__(self) -> str:
        return re.sub(r"^docker\.io/(library/(?!.*/))?", "", self.full)
