"""Request the root and the checks' paths of each port that speaks HTTP, and compare the answers with earlier ones.

Bodies are never shown or stored, since a page may hold secrets.
"""

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any

from requests.utils import requote_uri

from nomad_testkit.cluster.calls import Page, Response, request
from nomad_testkit.jobs.services import group_services
lazy from nomad_testkit.scenarios.jobs.calls import Listener

_UNKNOWN_PORT_SECONDS = 5.0
"""How long a port gets to show that it speaks HTTP: many others wait for more, and send nothing."""
_KNOWN_PAGE_SECONDS = 20.0


@dataclass(frozen=True, slots=True)
class Answers:
    """What the allocations of a group answered to one request."""

    page: Page
    place: str
    """The port or service that was asked."""
    statuses: tuple[int, ...] = ()
    """One for each allocation; 0 for no response."""
    errors: tuple[str, ...] = ()
    """Each status of 400 or more, or failure, with its host."""
    bodies: frozenset[tuple[int, str] | None] = frozenset()
    """The size and checksum of each; None for one that is not known."""
    is_stable: bool = False
    """Whether two requests got the same bodies."""

    @property
    def successes(self) -> int:
        """How many allocations answered with 2xx or 3xx."""
        return len(self.statuses) - len(self.errors)

    @property
    def has_server_error(self) -> bool:
        """Whether one answered with 5xx."""
        return any(status >= HTTPStatus.INTERNAL_SERVER_ERROR for status in self.statuses)

    def shown(self) -> str:
        """Return the statuses for a sentence."""
        return " and ".join(str(status or "nothing") for status in sorted(set(self.statuses)))

    def with_response(self, listener: Listener, response: Response) -> Answers:
        """Add what one more allocation has answered."""
        errors = self.errors
        if not _is_success(response):
            errors += (f"{response.error or f'HTTP {response.status}'} on {listener.alloc.node}",)
        bodies = self.bodies | {_summary(listener, response.body)}
        return replace(self, statuses=(*self.statuses, response.status), errors=errors, bodies=bodies)


def _is_success(response: Response) -> bool:
    return 0 < response.status < HTTPStatus.BAD_REQUEST


def _summary(listener: Listener, body: bytes | None) -> tuple[int, str] | None:
    """Return the size and checksum of a body, without what every new allocation has of its own."""
    if body is None:
        return None
    alloc = listener.alloc
    for own in (alloc.id, alloc.id[:8], alloc.node, listener.address, str(listener.port)):
        body = body.replace(own.encode(), b"")
    return len(body), hashlib.sha256(body).hexdigest()


def find_pages(spec: Mapping[str, Any], listeners: Sequence[Listener]) -> dict[str, Answers]:
    """Find out which ports speak HTTP, and return their answers by the name of the request."""
    found: dict[str, Answers] = {}
    for listener in listeners:
        checked = list(_checked_pages(spec, listener))
        if (root := _root(listener, checked)) is None:
            continue
        place = listener.names[-1]
        # The checks come first: a page of theirs suits steady traffic best.
        for page in [*checked, root]:
            found.setdefault(f"GET {page.path.partition('?')[0]} at {place}", Answers(page, place))
    return ask(found, listeners)


def _root(listener: Listener, checked: Sequence[Page]) -> Page | None:
    """Return the root page of a port; None unless it speaks HTTP."""
    if listener.caller is None:
        return None
    if checked:
        return Page(scheme=checked[0].scheme)
    plain = _get(listener, Page(), _UNKNOWN_PORT_SECONDS)
    if plain.status in (0, HTTPStatus.BAD_REQUEST):  # as servers for HTTPS answer a plain request
        secure = Page(scheme="https")
        if _get(listener, secure, _UNKNOWN_PORT_SECONDS).status:
            return secure
    return Page() if plain.status else None


def _checked_pages(spec: Mapping[str, Any], listener: Listener) -> Iterator[Page]:
    """Yield what the job's own HTTP checks request of a port. One with another method may change something."""
    group = next(one for one in spec["TaskGroups"] if one["Name"] == listener.alloc.group)
    for name, service in group_services(spec, group):
        for check in service.get("Checks") or ():
            if check.get("Type") != "http" or (check.get("Method") or "GET").upper() not in ("GET", "HEAD"):
                continue
            label = check.get("PortLabel") or service.get("PortLabel")
            is_of_service = name in listener.services and label == service.get("PortLabel")
            path = "/" + (check.get("Path") or "").removeprefix("/")
            if (label in listener.labels or is_of_service) and "${" not in path:
                headers = {key: ", ".join(values) for key, values in (check.get("Header") or {}).items()}
                yield Page(requote_uri(path), headers, (check.get("Protocol") or "http").lower())


def ask(pages: Mapping[str, Answers], listeners: Sequence[Listener]) -> dict[str, Answers]:
    """Request some pages once from each allocation."""
    found = {}
    for name, known in pages.items():
        answers = Answers(known.page, known.place)
        for listener in listeners:
            if known.place in listener.names:
                answers = answers.with_response(listener, _get(listener, known.page, _KNOWN_PAGE_SECONDS))
        is_stable = answers.bodies == known.bodies and None not in answers.bodies
        found[name] = replace(answers, is_stable=is_stable)
    return found


def _get(listener: Listener, page: Page, timeout: float) -> Response:
    if listener.caller is None:
        return Response(error="no connection")
    return request(listener.caller, listener.address, listener.port, page, timeout=timeout)


def fallen(before: Mapping[str, Answers], after: Mapping[str, Answers]) -> Iterator[str]:
    """Describe each page that answered with 2xx or 3xx, and now has an error."""
    for name, old in before.items():
        new = after[name]
        # Where only some allocations answered, as a leader does and its standbys do not, one is still enough.
        has_fallen = not new.successes if old.errors else bool(new.errors)
        if old.successes and new.errors and has_fallen:
            yield f"{name} answered {old.shown()} before, and now gets {new.errors[0]}"


def only_errors(pages: Mapping[str, Answers], listeners: Sequence[Listener]) -> list[str]:
    """Describe each registered service that has answered every request with a server error."""
    found = {}
    for listener in (listener for listener in listeners if listener.must_serve):
        own = {name: answers for name, answers in pages.items() if answers.place in listener.names}
        statuses = [status for answers in own.values() for status in answers.statuses]
        if statuses and all(map(_is_broken, statuses)):
            name, answers = next(iter(own.items()))
            found[listener.names[0]] = f"{listener.names[0]} only answers {answers.shown()}, as to {name}"
    return list(found.values())


def _is_broken(status: int) -> bool:
    """A server that takes no GET, or another version of HTTP, says so with a 5xx too."""
    unsupported = (HTTPStatus.NOT_IMPLEMENTED, HTTPStatus.HTTP_VERSION_NOT_SUPPORTED)
    return status >= HTTPStatus.INTERNAL_SERVER_ERROR and status not in unsupported


def changed_bodies(before: Mapping[str, Answers], after: Mapping[str, Answers]) -> Iterator[str]:
    """Describe each page whose body was the same in two requests, and is another one now."""
    for name, old in before.items():
        new = after[name]
        if old.is_stable and not old.errors and None not in new.bodies and not new.bodies <= old.bodies:
            yield f"{name} has another body: {_sizes(old)} bytes before, {_sizes(new)} now"


def _sizes(answers: Answers) -> str:
    return " or ".join(map(str, sorted({body[0] for body in answers.bodies if body})))


def pages_of_services(pages: Mapping[str, Answers], listeners: Sequence[Listener]) -> dict[str, Page | None]:
    """Choose what to send to each service that accepts connections: a plain page that responds, or else nothing."""
    sound = [answers for answers in pages.values() if not answers.errors and answers.page.scheme == "http"]
    return {
        service: next((answers.page for answers in sound if answers.place in listener.names), None)
        for listener in listeners
        if listener.caller
        for service in listener.services
    }
