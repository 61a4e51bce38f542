"""What `connect` of an earlier release stored can be used: each run in a release's folder `connected`.

`tox -e left-up` does the same with real agents.
"""

import errno
import json
import os
import shutil
import socket
from pathlib import Path
from typing import Any

import pytest
from support.archive.earlier_releases import ARCHIVE
from support.command_line import call, json_answer
from support.fakes.local_server import QuietHandler, serving

from nomad_testkit.cli.lookup import opened_cluster
from nomad_testkit.errors import UsageError
from nomad_testkit.runs.run import Run

STORED = {
    f"{path.parents[3].name}: {path.read_text()}": path.parent
    for path in sorted(ARCHIVE.glob("*/connected/runs/*/name"))
}
TOKEN = "2b1d6f0e-7c53-4a89-9e14-5d0a3c8f6b27"


@pytest.fixture(autouse=True)
def own_ports(monkeypatch: pytest.MonkeyPatch) -> set[int]:
    """Refuse every connection but to these ports of 127.0.0.1: a stored address may be somebody's agent."""
    ports: set[int] = set()
    connect = socket.socket.connect

    def guarded(self: socket.socket, address: Any) -> None:
        if address[0] != "127.0.0.1" or address[1] not in ports:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        connect(self, address)

    monkeypatch.setattr(socket.socket, "connect", guarded)
    for name in [name for name in os.environ if name.startswith(("NOMAD_", "CONSUL_"))]:
        monkeypatch.delenv(name)
    return ports


@pytest.fixture(params=STORED)
def record(request: pytest.FixtureRequest, own_ports: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The run.json of the only run of this machine."""
    folder = STORED[request.param]
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    return Path(shutil.copytree(folder, tmp_path / "runs" / folder.name), "run.json")


def test_the_cluster_opens_whole(record: Path) -> None:
    stored = json.loads(record.read_text())
    with opened_cluster(Run.find(stored["target"]["label"])) as cluster:
        again = json.loads(json.dumps(cluster.describe()))
        assert cluster.is_connected
        assert sorted(cluster.names.values()) == [host["instance_id"] for host in stored["hosts"]]
        assert not cluster.missing_hosts
    assert {key: again["target"].get(key) for key in stored["target"]} == stored["target"]
    assert [{key: host[key] for key in stored["hosts"][0]} for host in again["hosts"]] == stored["hosts"]
    assert (again["roles"], again["sizes"]) == (stored["roles"], stored["sizes"])


def test_faults_stay_forbidden_or_allowed(record: Path) -> None:
    target = json.loads(record.read_text())["target"]
    with opened_cluster(Run.find(target["label"])) as cluster:
        if target["allows_faults"]:
            cluster.require_faults_allowed()
        else:
            with pytest.raises(UsageError, match="--allow-faults"):
                cluster.require_faults_allowed()


def test_nomad_gets_the_token_of_the_environment(
    record: Path, own_ports: set[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    tokens = []
    stored = json.loads(record.read_text())
    # Since 0.4 a token goes only to a cluster that shows its recorded keys.
    keys = [{"kid": key} for key in stored["target"].get("identity", {}).get("nomad", {}).get("keys", ())]

    class Nomad(QuietHandler):
        def do_GET(self) -> None:
            tokens.append(self.headers.get("X-Nomad-Token"))
            if keys and self.path.startswith("/.well-known/jwks.json"):
                self.answer(200, json.dumps({"keys": keys}).encode())
            else:
                self.answer(403, b"Permission denied")

    with serving(Nomad) as port:
        own_ports.add(port)
        stored["target"] |= {"nomad_url": f"http://127.0.0.1:{port}", "consul_url": None, "others": {}}
        record.write_text(json.dumps(stored))
        monkeypatch.setenv("NOMAD_ADDR", stored["target"]["nomad_url"])
        monkeypatch.setenv("NOMAD_TOKEN", TOKEN)
        assert "403" in call("status").stdout
    assert TOKEN in tokens


def test_a_cluster_that_does_not_answer_is_listed_spared_and_forgotten(record: Path) -> None:
    name = json.loads(record.read_text())["target"]["label"]
    (run,) = json_answer("status", exits=1)["runs"]
    assert (run["name"], run["state"], run["target"]) == (name, "up", "connected")
    assert "refused" in run["meaning"].lower()
    assert json_answer("sweep") == {"runs": []}
    assert "nothing was destroyed" in json_answer("down", name)["outcome"]
    assert not record.exists()
