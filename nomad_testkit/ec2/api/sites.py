"""Web sites that hosts find within the cloud: folders, served beside the API under the names of the real sites."""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.parse import quote
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from werkzeug.exceptions import NotFound
from werkzeug.middleware.shared_data import SharedDataMiddleware

from nomad_testkit.ec2.registry.front import RegistryFront
from nomad_testkit.ec2.registry.registries import is_in_aws, is_known


def with_sites(
    application: WSGIApplication,
    sites: Mapping[str, str],
    provide: Callable[[str, Callable[[], None]], Sequence[str]],
    registry: RegistryFront | None = None,
    relay: Callable[[WSGIEnvironment, StartResponse], Iterable[bytes] | None] = lambda environ, start_response: None,
) -> WSGIApplication:
    """Return an application that serves sites and container registries by name, and `application` under all others.

    For a URL that a site's folder does not have, `provide` returns further folders. While it works, it calls its second
    argument every few seconds. A team's registry may share its name with a site, whose requests `relay` gets first.
    """

    def answer(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        name = environ.get("HTTP_HOST", "").partition(":")[0].lower()
        if registry is not None and registry.serves(name):
            is_for_site = not (is_known(name) or is_in_aws(name) or f"{environ['PATH_INFO']}/".startswith("/v2/"))
            relayed = relay(environ, start_response) if is_for_site else None
            return registry(environ, start_response) if relayed is None else relayed
        if name not in sites:
            return application(environ, start_response)
        folders, path = [sites[name]], environ["PATH_INFO"]
        if not os.path.isfile(sites[name] + path):  # noqa: PTH113 - Path raises an error for a name that is too long
            folders += provide(f"https://{name}{quote(path, safe='/+')}", partial(_keep_client_waiting, environ))
        site = SharedDataMiddleware(_missing(name, folders), [("/", folder) for folder in folders])
        return site(environ, start_response)

    return answer


def _keep_client_waiting(environ: WSGIEnvironment) -> None:
    """Send an interim response: Ansible's get_url gives up after 10 s of silence.

    Go's client has no such timeout, and older ones refuse more than five interim responses.
    """
    is_go = environ.get("HTTP_USER_AGENT", "").startswith("Go-http-client")
    if environ["SERVER_PROTOCOL"] == "HTTP/1.1" and not is_go:
        with suppress(OSError):  # the final response fails too, and is logged
            environ["werkzeug.socket"].sendall(b"HTTP/1.1 100 Continue\r\n\r\n")


def _missing(name: str, folders: Sequence[str]) -> NotFound:
    files = {str(path.relative_to(folder)) for folder in folders for path in Path(folder).rglob("*") if path.is_file()}
    return NotFound(f"In this embedded EC2, {name} has only {', '.join(sorted(files))}.")
