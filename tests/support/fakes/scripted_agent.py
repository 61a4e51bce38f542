"""An HTTP server that answers as a test scripts it, for what real agents cannot be made to do, and records requests."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote, urlsplit

from support.fakes.local_server import QuietHandler, serving


@dataclass
class ScriptedAgent:
    url: str = ""
    public: dict[str, Any] = field(default_factory=dict)
    """JSON by path; a number is a status, and a tuple a status and its headers."""
    private: dict[str, Any] = field(default_factory=dict)
    """What only a request with a token gets."""
    requests: list[tuple[str, str, str | None]] = field(default_factory=list)
    """Method, path and credential."""
    ports: set[int] = field(default_factory=set)
    """One for each connection."""

    @property
    def credentials(self) -> set[str]:
        return {credential for _, _, credential in self.requests if credential}

    @property
    def writes(self) -> list[str]:
        return [
            f"{method} {path}" for method, path, _ in self.requests if method != "GET" and not path.endswith("/plan")
        ]


@contextmanager
def scripted_agent(**answers: dict[str, Any]) -> Iterator[ScriptedAgent]:
    agent = ScriptedAgent(public=answers.get("public", {}), private=answers.get("private", {}))

    class Handler(QuietHandler):
        def do_GET(self) -> None:
            self.body()
            path = unquote(urlsplit(self.path).path)
            credential = (
                self.headers["X-Nomad-Token"] or self.headers["X-Consul-Token"] or self.headers["Authorization"]
            )
            agent.requests.append((self.command, path, credential))
            agent.ports.add(self.client_address[1])
            answer = agent.public.get(path, 404) if self.command == "GET" else {}
            if path.endswith(("/plan", "/session/create")):
                answer = agent.public.get(path, {})
            if path in agent.private:
                answer = agent.private[path] if credential else 403
            answer = answer() if callable(answer) else answer
            status, headers = answer if isinstance(answer, tuple) else (answer if isinstance(answer, int) else 200, {})
            body = json.dumps(answer if status == 200 else "no").encode()
            self.answer(status, body, X_Nomad_Index="1", X_Consul_Index="1", **headers)

        do_PUT = do_POST = do_DELETE = do_GET

    with serving(Handler) as port:
        agent.url = f"http://127.0.0.1:{port}"
        yield agent
