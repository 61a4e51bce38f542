"""The manifest of an image, or the index of its platforms, as far as the registry has to understand it."""

import hashlib
import json
import re
from dataclasses import dataclass
from typing import Any

from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.errors import ImageError, errors_as

DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_OCI = "application/vnd.oci.image"
_BASELINES = (None, "", "v1", "v8")
"""The variants of an architecture that each of its processors runs."""


@dataclass(frozen=True, slots=True)
class Manifest:
    """A manifest or an index, whose digests are safe as file names."""

    content: bytes
    document: dict[str, Any]

    @classmethod
    def parse(cls, content: bytes) -> Manifest:
        """Read what a registry or an archive has. Raises ImageError."""
        with errors_as(ImageError, "its manifest is not valid", ValueError, LookupError, TypeError, AttributeError):
            manifest = cls(content, dict(json.loads(content)))
            for part in manifest._parts:
                if not DIGEST.fullmatch(part["digest"]):
                    raise ValueError(f"found the digest {part['digest']!r}, expected one of SHA-256")
                # skopeo would request them from this machine, whatever they are.
                if part.get("urls"):
                    raise ValueError("it refers to URLs outside its registry")
            return manifest

    @property
    def _parts(self) -> list[dict[str, Any]]:
        if self.is_legacy:
            return []
        return list(
            self.document["manifests"] if self.is_index else [self.document["config"], *self.document["layers"]]
        )

    @property
    def digest(self) -> str:
        """The digest of its content."""
        return f"sha256:{hashlib.sha256(self.content).hexdigest()}"

    @property
    def is_index(self) -> bool:
        """Whether it lists the manifests of platforms."""
        return "manifests" in self.document

    @property
    def is_legacy(self) -> bool:
        """Whether it has Docker's schema 1."""
        return self.document.get("schemaVersion") == 1

    @property
    def media_type(self) -> str:
        """Its Content-Type."""
        declared = str(self.document.get("mediaType"))
        if re.fullmatch(r"[\w./+-]+json", declared):
            return declared
        return f"{_OCI}.{'index' if self.is_index else 'manifest'}.v1+json"

    @property
    def parts(self) -> list[str]:
        """The digests of an image's configuration and then its layers, or of the manifests of an index."""
        return [part["digest"] for part in self._parts]

    @property
    def zstd_layers(self) -> list[str]:
        """The digests of the layers that Docker before 23 cannot unpack."""
        return [part["digest"] for part in self._parts if str(part.get("mediaType")).endswith("zstd")]

    def for_this_machine(self) -> str:
        """Return the digest that an index has for this machine's platform. Raises ImageError."""
        wanted = "linux", machine_architecture()
        with errors_as(ImageError, "its index is not valid", AttributeError):
            platforms = {part["digest"]: part.get("platform") or {} for part in self._parts}
            fitting = [
                digest
                for digest, platform in platforms.items()
                if not platform or (platform.get("os"), platform.get("architecture")) == wanted
            ]
        if not fitting:
            raise ImageError(f"it is not built for {'/'.join(wanted)}")
        return str(min(fitting, key=lambda digest: platforms[digest].get("variant") not in _BASELINES))

    def with_plain_layers(self, plain: dict[str, tuple[str, int]]) -> Manifest:
        """Replace layers by uncompressed ones, each given by its digest and size."""
        layers = []
        for layer in self.document["layers"]:
            if layer["digest"] in plain:
                digest, size = plain[layer["digest"]]
                layers.append({"mediaType": f"{_OCI}.layer.v1.tar", "digest": digest, "size": size})
            else:
                layers.append(layer)
        return self.parse(json.dumps(self.document | {"layers": layers}).encode())
