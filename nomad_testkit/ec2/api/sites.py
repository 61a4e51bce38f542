"""Web sites that hosts find within the cloud: folders, served beside the API under the names of the real sites."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from werkzeug.exceptions import NotFound
from werkzeug.middleware.shared_data import SharedDataMiddleware

from nomad_testkit.ec2.registry.front import RegistryFront


def with_sites(
    application: WSGIApplication, sites: Mapping[str, Sequence[str]], registry: RegistryFront | None = None
) -> WSGIApplication:
    """Return an application that serves sites and container registries by name, and `application` under all others.

    A site has the files of all its folders, to which the caller may add later.
    """

    def answer(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        name = environ.get("HTTP_HOST", "").partition(":")[0].lower()
        if registry is not None and registry.serves(name):
            return registry(environ, start_response)
        if name in sites:
            site = SharedDataMiddleware(_missing(name, sites[name]), [("/", folder) for folder in sites[name]])
            return site(environ, start_response)
        return application(environ, start_response)

    return answer


def _missing(name: str, folders: Sequence[str]) -> NotFound:
    files = {str(path.relative_to(folder)) for folder in folders for path in Path(folder).rglob("*") if path.is_file()}
    return NotFound(f"In this embedded EC2, {name} has only {', '.join(sorted(files))}.")
