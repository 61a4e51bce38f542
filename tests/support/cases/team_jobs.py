"""Job files of a team: sound ones that look broken, and ones that break when a file appears on their host."""

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from nomad_testkit import Cluster
    from nomad_testkit.events import JobEvent

IDLE = "exec sleep 9999"
SERVE = "exec python3 -m http.server --directory local --bind ${NOMAD_IP_http} ${NOMAD_PORT_http}"
ON_LOOPBACK = SERVE.replace("${NOMAD_IP_http}", "127.0.0.1")
PORT = 'network {\n port "http" {}\n}\n'
ONCE = 'restart {\n attempts = 0\n mode = "fail"\n}\n'
NO_RETRY = f"{ONCE}reschedule {{\n attempts = 0\n unlimited = false\n}}\n"
RESTARTS = 'restart {\n attempts = 100\n delay = "1s"\n interval = "30m"\n}\n'
BATCH = 'type = "batch"\n'
YEARLY = 'periodic {\n crons = ["0 3 1 1 *"]\n}\n'


def task(script: str, name: str = "t", more: str = "") -> str:
    return (
        f'task "{name}" {{\n driver = "raw_exec"\n config {{\n command = "/bin/sh"\n args = ["-c", "{script}"]\n}}\n'
        f"resources {{\n cpu = 20\n memory = 32\n}}\n{more}\n}}\n"
    )


def job(name: str, script: str = IDLE, *, top: str = "", group: str = "", more: str = "") -> str:
    """Return a job with one group and one main task; `top`, `group` and `more` are lines for these three."""
    return f'job "{name}" {{\n{top}\ngroup "g" {{\n{group}\n{task(script, more=more)}}}\n}}\n'


def service(provider: str = "consul", path: str | None = "/", more: str = "") -> str:
    check = f'check {{\n type = "http"\n path = "{path}"\n interval = "1s"\n timeout = "30s"\n{more}\n}}' * bool(path)
    return f'{PORT}service {{\n name = "${{JOB}}"\n port = "http"\n provider = "{provider}"\n{check}\n}}\n'


def healthy_once_it_listens() -> str:
    """Return a task's check that never fails again. Without one, a slow server would miss a short settling time."""
    seen = "${NOMAD_TASK_DIR}/has-listened"
    script = f"[ -e {seen} ] || touch {seen} </dev/tcp/${{NOMAD_IP_http}}/${{NOMAD_PORT_http}}"
    check = f'type = "script"\n command = "/bin/bash"\n args = ["-c", "{script}"]\n interval = "2s"\n timeout = "1m"'
    return f'service {{\n name = "${{JOB}}"\n check {{\n {check}\n }}\n}}\n'


def template(text: str, file: str = "local/rendered") -> str:
    return f'template {{\n destination = "{file}"\n data = <<EOT\n{text}\nEOT\n}}\n'


_APP = """\
import http.server, itertools, os, time
calls = itertools.count()
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status, body = %s
        self.send_response(status)
        self.end_headers()
        self.wfile.write(str(body).encode())
address = os.environ["NOMAD_IP_http"], int(os.environ["NOMAD_PORT_http"])
http.server.ThreadingHTTPServer(address, Handler).serve_forever()"""


def app(name: str, answer: str, *, top: str = "", group: str = PORT, more: str = "") -> str:
    """Return a job whose server answers with the status and body of a Python expression."""
    if group == PORT:
        more += healthy_once_it_listens()
    return job(
        name, "exec python3 local/app.py", top=top, group=group, more=more + template(_APP % answer, "local/app.py")
    )


def hook(name: str) -> str:
    return task("true", name, f'lifecycle {{\n hook = "{name}"\n}}')


def written(folder: Path, jobs: Mapping[str, str]) -> Path:
    """Write jobs into a directory, and return it."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in jobs.items():
        (folder / f"{name}.nomad.hcl").write_text(text)
    return folder


_UDP = "import socket,time; s=socket.socket(type=socket.SOCK_DGRAM); s.bind(('', $NOMAD_PORT_http)); time.sleep(9999)"
_REQUIRED = 'parameterized {\n payload = "required"\n meta_required = ["day"]\n}\n'
WORKING = {
    "web": job("web", SERVE, group=f"count = 2\n{service()}", top='update {\n canary = 1\n min_healthy_time = "1s"\n}'),
    "native": job("native", SERVE, group=service("nomad"), top='namespace = "team"'),
    "worker": job("worker", group=hook("prestart") + hook("poststart") + hook("poststop")),
    "local": job("local", ON_LOOPBACK, group=PORT),
    "udp": job("udp", f'exec python3 -c \\"{_UDP}\\"', group=service(path=None)),
    "standby": job("standby", SERVE, group=service(path="/leader", more='on_update = "ignore"')),
    "elsewhere": job("elsewhere", top='region = "eu"\ndatacenters = ["eu-1"]'),
    "crowd": job("crowd", group="count = 50\nconstraint {\n distinct_hosts = true\n}"),
    "agent": job("agent", top='type = "system"'),
    "once": job("once", "true", top=BATCH),
    "sweep": job("sweep", "true", top='type = "sysbatch"'),
    "yearly": job("yearly", "true", top=BATCH + YEARLY),
    "export": job("export", "test -n $NOMAD_META_day", top=BATCH + _REQUIRED),
    "both": job("both", "true", top=f"{BATCH}{YEARLY}parameterized {{}}"),
}
NOT_JUDGED = {
    "off": (job("off", group="count = 0"), "its count is 0"),
    "windows": (
        job("windows", top='constraint {\n attribute = "${attr.kernel.name}"\n value = "windows"\n}'),
        "windows",
    ),
    "gpu": (job("gpu", top='node_pool = "gpu"'), "nonexistent node pool"),
    "picky": (job("picky", "test $NOMAD_META_day = mon", top=BATCH + _REQUIRED, group=NO_RETRY), "required meta"),
    "paused": (job("paused", top=BATCH + YEARLY.replace("\n", "\n enabled = false\n", 1)), "is disabled"),
    "unset": ('variable "tag" {}\n' + job("unset", "echo ${var.tag}"), "its variable tag has no value"),
    "secret": (job("secret", more="vault {}"), "nomad_vault"),
}
"""Each with a part of its cause."""


def breaking(flag: str) -> dict[str, tuple[str, str]]:
    """Return jobs that work until a file exists on their hosts, each with a part of its cause."""
    fails = f"if [ -e {flag} ]; then echo cannot open the queue >&2; sleep 1; exit 3; fi"
    page = f"mkdir -p local; (while sleep 0.2; do [ -e {flag} ] && rm -f local/ok || touch local/ok; done) & {SERVE}"
    rebinds = f"({SERVE}) & until [ -e {flag} ]; do sleep 0.2; done; kill $!; wait; {ON_LOOPBACK}"
    return {
        "sick": (job("sick", page, group=service(path="/ok")), "404"),
        "crashing": (job("crashing", f"while sleep 0.2; do {fails}; done", group=RESTARTS), "cannot open the queue"),
        "hidden": (job("hidden", rebinds, group=PORT, more=healthy_once_it_listens()), "only on 127.0.0.1"),
        "report": (job("report", fails, top=BATCH + YEARLY, group=NO_RETRY), "Exit Code: 3"),
        "migrate": (job("migrate", fails, top=BATCH, group=NO_RETRY), "Exit Code: 3"),
    }


def touch(cluster: Cluster, flag: str) -> None:
    """Create a file on all clients."""
    for host in cluster.clients:
        host.run(f"touch {flag}", sudo=True)


def states(rows: Mapping[str, JobEvent]) -> dict[str, tuple[str, str]]:
    return {name: (row.before, row.after) for name, row in rows.items()}


def unexplained(rows: Mapping[str, JobEvent], causes: Mapping[str, str]) -> dict[str, str]:
    """Return the cause and the warnings of each row that lacks the expected words."""
    texts = {name: "; ".join([rows[name].cause, *rows[name].warnings]) for name in causes}
    return {name: text for name, text in texts.items() if causes[name] not in text}
