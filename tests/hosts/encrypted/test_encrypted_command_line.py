"""The command line on the encrypted cluster: what it prints for a shell and a browser works, and shows no secret."""

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest
import requests
from click.testing import CliRunner

from nomad_testkit import Cluster
from nomad_testkit.cli import main
from nomad_testkit.cluster.secrets import CA, CONSUL_MANAGEMENT, KIT_CERT, KIT_KEY, NOMAD_MANAGEMENT
from nomad_testkit.deployment.teardown import how_to_reach
from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.modules.bundle import fixtures_dir
from nomad_testkit.redaction import KnownSecrets
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings

pytestmark = pytest.mark.encrypted


def shown(cluster: Cluster, *arguments: str) -> str:
    """Run a command, and return what it prints, which has none of the cluster's secrets."""
    result = CliRunner().invoke(main, [*arguments, "--name", cluster.run_id])
    assert result.exit_code == 0, result.output
    return without_secrets(cluster, result.output) and result.stdout


def without_secrets(cluster: Cluster, text: str) -> str:
    assert cluster.secrets is not None
    known = KnownSecrets(value for name, value in cluster.secrets.values.items() if name not in (CA, KIT_CERT))
    assert known.hide(text) == text
    return text


def test_the_printed_variables_let_the_agents_own_programs_in(nomad_cluster: Cluster, nomad_settings: Settings) -> None:
    exports = shown(nomad_cluster, "env")
    kept = without_secrets(nomad_cluster, how_to_reach(Run.find(nomad_cluster.run_id)))
    agents = {agent.name: str(agent.path) for agent in get_agents(nomad_settings, progress=print)}
    calls = f"{agents['nomad']} node status -json\n{agents['consul']} catalog nodes\n{agents['consul']} acl token list"
    for variables in (exports, "\n".join(line for line in kept.splitlines() if line.startswith("export "))):
        done = subprocess.run(["sh", "-euc", f"{variables}\n{calls}"], capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, done.stderr
        for host in nomad_cluster.hosts:
            assert host.instance_id in done.stdout

    secrets = nomad_cluster.secrets
    assert secrets is not None
    printed = json.loads(shown(nomad_cluster, "env", "--json"))
    assert printed["files"]["NOMAD_TOKEN"] == str(secrets.folder / NOMAD_MANAGEMENT)
    assert printed["files"].keys() == {"NOMAD_TOKEN", "AWS_SECRET_ACCESS_KEY"}
    assert Path(printed["files"]["AWS_SECRET_ACCESS_KEY"]).read_text() not in exports
    assert printed["variables"]["NOMAD_CACERT"] == str(secrets.folder / CA)
    assert printed["variables"]["CONSUL_HTTP_TOKEN_FILE"] == str(secrets.folder / CONSUL_MANAGEMENT)


def test_ui_names_what_a_browser_needs(nomad_cluster: Cluster) -> None:
    secrets = nomad_cluster.secrets
    assert secrets is not None
    printed: dict[str, Any] = json.loads(shown(nomad_cluster, "ui", "--json"))
    cert = (printed["client_certificate"], str(secrets.folder / KIT_KEY))
    for url in printed["urls"].values():
        assert url.startswith("https://")
        assert requests.get(url, verify=printed["ca"], cert=cert, timeout=120).status_code == 200
    assert set(printed["tokens"]) == {"nomad", "consul"}
    assert all(Path(path).stat().st_mode & 0o077 == 0 for path in printed["tokens"].values())
    text = shown(nomad_cluster, "ui")
    assert str(secrets.folder / KIT_CERT) in text
    assert f"Nomad token: {secrets.folder / NOMAD_MANAGEMENT}" in text


def test_logs_checks_and_jobs_work_through_tls_and_acls(nomad_cluster: Cluster) -> None:
    group = nomad_cluster.servers[0].instance.group
    assert "Nomad agent started" in shown(nomad_cluster, "logs", f"{group}-0", "nomad", "-n", "2000")
    checks = json.loads(shown(nomad_cluster, "check", "leader", "nodes-ready", "consul-registered", "--json"))
    assert checks["holds"] is True
    done = json.loads(
        shown(
            nomad_cluster, "job", "run", str(fixtures_dir() / "jobs/batch.nomad.hcl"), "--var", "message=hi", "--json"
        )
    )
    assert {one["status"] for one in done["allocations"]} == {"complete"}
    assert "is stopped" in shown(nomad_cluster, "job", "stop", "batch", "--purge")
