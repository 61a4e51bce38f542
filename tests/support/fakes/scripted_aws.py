"""A proxy for an AWS API, below botocore's retries: it records the calls, and answers those that a test chooses."""

import http.client
import json
import re
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from support.fakes.fake_clock import Clock
from support.fakes.local_server import QuietHandler, serving


@dataclass(frozen=True)
class Call:
    """One request, in any of AWS's protocols (https://smithy.io/2.0/aws/protocols/index.html)."""

    region: str
    service: str
    action: str
    parameters: Mapping[str, str]
    before: int = 0
    """The number of calls of this action before it, including botocore's retries."""


LOSE, CLOSE, DELAY = "carry it out without an answer", "close the connection", "answer late"
UNAVAILABLE, THROTTLE, REFUSE = "Unavailable", "RequestLimitExceeded", "UnauthorizedOperation"
WEB_PAGE = 502, "<!doctype html><title>502 Bad Gateway</title>"

Answer = Callable[[Call], tuple[int, str] | str | None]
"""Returns a status and a document, the code of an error, one of the faults above, or None to forward the call."""


@dataclass
class ScriptedAws:
    """Its URL and the calls it has received."""

    url: str = ""
    calls: list[Call] = field(default_factory=list)
    answered: list[tuple[str, object]] = field(default_factory=list)
    """The action of each call that was not only forwarded, and what `Answer` returned for it."""
    lock: threading.Lock = field(default_factory=threading.Lock)

    def count(self, action: str) -> int:
        """Count the calls of an action."""
        return sum(call.action == action for call in self.calls)

    @property
    def actions(self) -> list[str]:
        """The calls as in a policy, for example ``ec2:RunInstances``."""
        return sorted({f"{call.service}:{call.action}".replace("tagging:", "tag:") for call in self.calls})


def first(fault: tuple[int, str] | str, *actions: str) -> Answer:
    """Make the first call of each of these actions fail; by default of every action."""
    return lambda call: fault if call.before == 0 and (not actions or call.action in actions) else None


def ec2_error(code: str, message: str = "no", status: int = 403) -> tuple[int, str]:
    """Return an error response in EC2's format."""
    return (
        status,
        f"<Response><Errors><Error><Code>{code}</Code><Message>{message}</Message></Error></Errors></Response>",
    )


def ec2_answer(action: str, inside: str = "") -> tuple[int, str]:
    """Return a response in EC2's format; without content it has empty lists, or none."""
    return 200, f'<{action}Response xmlns="http://ec2.amazonaws.com/doc/2016-11-15/">{inside}</{action}Response>'


def replayed(file: Path) -> Answer:
    """Answer as an account did that `--nomad-record` has recorded: call by call, the last one again and again."""
    recorded: dict[str, list[tuple[int, str]]] = {}
    for line in file.read_text().splitlines():
        facts = json.loads(line)
        recorded.setdefault(facts["action"], []).append((facts["status"], facts["answer"]))

    def answer(call: Call) -> tuple[int, str] | None:
        answers = recorded.get(call.action, [])
        return answers[min(call.before, len(answers) - 1)] if answers else None

    return answer


def until(clock: Clock, seconds: float, answers: Mapping[str, tuple[int, str] | str], *, a_call: float = 2.0) -> Answer:
    """Give these answers, by action, while a clock shows less than `seconds` more; each call moves it on.

    So botocore sees a resource that AWS does not show everywhere yet, or one that stays in use for minutes.
    """
    end = clock.now + seconds

    def answer(call: Call) -> tuple[int, str] | str | None:
        clock.now += a_call
        return answers.get(call.action) if clock.now < end else None

    return answer


@contextmanager
def scripted_aws(answer: Answer = lambda call: None, upstream: str | None = None) -> Iterator[ScriptedAws]:
    """Serve it on 127.0.0.1."""
    served = ScriptedAws()
    with serving(_handler(answer, upstream and urlsplit(upstream).netloc, served)) as port:
        served.url = f"http://127.0.0.1:{port}"
        yield served


def _handler(answer: Answer, upstream: str | None, served: ScriptedAws) -> type[QuietHandler]:
    class Handler(QuietHandler):
        protocol_version = "HTTP/1.0"

        def do_POST(self) -> None:
            body = self.body()
            # Only the call that exchanges a web identity for credentials has no signature.
            signature = self.headers.get("Authorization", "Credential=nobody/0//sts/")
            scope = re.search(r"Credential=[^/]+/[0-9]+/([^/]*)/(\w+)/", signature)
            assert scope is not None
            parameters = dict(parse_qsl(body.decode(errors="replace")))
            action = parameters.get("Action") or re.split("[./]", self.headers.get("X-Amz-Target", self.path))[-1]
            with served.lock:
                call = Call(scope[1], scope[2], action, parameters, served.count(action))
                served.calls.append(call)
            found = answer(call)
            if found is not None:
                served.answered.append((action, found))
            if found == DELAY:
                time.sleep(0.1)
                found = None
            if found in (LOSE, CLOSE):
                if found == LOSE:
                    self.forward(body)
                self.close_connection = True
                return
            if isinstance(found, str):
                found = ec2_error(found, "Try again", 403 if found == REFUSE else 503)
            if found is not None:
                self.reply(found[0], [("Content-Type", "text/xml")], found[1].encode())
            elif upstream is not None:
                self.reply(*self.forward(body))
            else:
                self.reply(400, [], ec2_error("UnknownAction")[1].encode())

        def forward(self, body: bytes) -> tuple[int, list[tuple[str, str]], bytes]:
            assert upstream is not None
            connection = http.client.HTTPConnection(upstream, timeout=60)
            try:
                connection.request("POST", self.path, body, dict(self.headers.items()))
                answer = connection.getresponse()
                return answer.status, answer.getheaders(), answer.read()
            finally:
                connection.close()

        def reply(self, status: int, headers: list[tuple[str, str]], content: bytes) -> None:
            self.send_response(status)
            for name, value in headers:
                if name.lower() not in ("connection", "transfer-encoding", "content-length"):
                    self.send_header(name, value)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

    return Handler
