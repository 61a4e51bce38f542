"""Web sites that hosts find within the cloud: folders, served beside the API under the names of the real sites."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from werkzeug.exceptions import NotFound
from werkzeug.middleware.shared_data import SharedDataMiddleware

from nomad_testkit.ec2.registry.front import RegistryFront


def with_sites(
    application: WSGIApplication, sites: Mapping[str, str], registry: RegistryFront | None = None
) -> WSGIApplication:
    """Return an application that serves sites and container registries by name, and `application` under all others."""
    folders = {name: SharedDataMiddleware(_missing(name, folder), {"/": folder}) for name, folder in sites.items()}

    def answer(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        name = environ.get("HTTP_HOST", "").partition(":")[0].lower()
        if registry is not None and registry.serves(name):
            return registry(environ, start_response)
        return folders.get(name, application)(environ, start_response)

    return answer


def _missing(name: str, folder: str) -> NotFound:
    files = sorted(str(path.relative_to(folder)) for path in Path(folder).rglob("*") if path.is_file())
    return NotFound(f"In this embedded EC2, {name} has only {', '.join(files)}.")
