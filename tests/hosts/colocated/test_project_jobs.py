"""A project's jobs are proved before and after a change. Here the change is a file that appears on the clients."""

from pathlib import Path

import pytest
from support.cases import team_jobs
from support.cases.team_jobs import BATCH, NO_RETRY, NOT_JUDGED, WORKING, job, states, touch, written
from support.eventually import SECONDS

from nomad_testkit import Cluster
from nomad_testkit.errors import CheckFailed, DeployError
from nomad_testkit.events import JobEvent
from nomad_testkit.jobs.job import Job, prepare
from nomad_testkit.operations import rehearsal
from nomad_testkit.scenarios.jobs import proof
from nomad_testkit.scenarios.jobs.ignored import ignored_settings
from nomad_testkit.scenarios.jobs.sources import read_jobs
from nomad_testkit.scenarios.jobs.verdicts import require_working, surviving


def test_a_job_that_no_longer_works_fails_by_name_and_that_of_another_is_left_alone(
    nomad_cluster: Cluster, tmp_path: Path, rows: dict[str, JobEvent], flag: str
) -> None:
    jobs = {"report": team_jobs.breaking(flag)["report"][0], "once": WORKING["once"], "taken": job("taken")}
    files = read_jobs(nomad_cluster, [written(tmp_path, jobs)])
    with nomad_cluster.submitted(job("taken", group="count = 0"), keep_id=True):
        with surviving(nomad_cluster, "change", files, within=SECONDS) as proved:
            touch(nomad_cluster, flag)
            with pytest.raises(CheckFailed, match=r"^the job report fails after the change: .*cannot open the queue"):
                proved.verify()
        taken = nomad_cluster.nomad.job("taken")
    assert rows["report"].reason.startswith("cannot open the queue")
    assert (taken["Version"], taken["Stop"]) == (0, False)
    assert states(rows) == {"report": ("works", "fails"), "once": ("works", "works"), "taken": ("not judged",) * 2}
    assert not [one for one in nomad_cluster.nomad.get("/v1/jobs") if one["ID"].partition("/")[0] in jobs]


def test_sound_jobs_pass_and_the_others_are_listed(
    nomad_cluster: Cluster, tmp_path: Path, rows: dict[str, JobEvent], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(proof, "LONG_RUN", 20.0)
    unjudged = {**NOT_JUDGED, "long": (job("long", top=BATCH), "has not ended")}
    unjudged["nightly"] = (job("nightly", top=BATCH + team_jobs.YEARLY), "has not ended")
    jobs = {**WORKING, **{name: text for name, (text, _) in unjudged.items()}}
    jobs["dead"] = job("dead", "exit 1", group=NO_RETRY)
    with rehearsal(nomad_cluster, jobs=[written(tmp_path, jobs)], settle=5):
        pass
    expected = dict.fromkeys(WORKING, ("works", "works")) | dict.fromkeys(unjudged, ("not judged", "not judged"))
    assert states(rows) == expected | {"dead": ("fails", "not judged")}
    assert not {name: rows[name].cause for name, (_, cause) in unjudged.items() if cause not in rows[name].cause}
    assert "responds to other hosts" in rows["web"].cause
    assert [one["Name"] for one in nomad_cluster.nomad.get("/v1/namespaces")] == ["default"]


def test_a_rehearsal_names_each_broken_job_also_one_that_ran_already(
    nomad_cluster: Cluster, tmp_path: Path, rows: dict[str, JobEvent], flag: str
) -> None:
    broken = team_jobs.breaking(flag)
    folder = written(tmp_path, {name: text for name, (text, _) in broken.items() if name != "crashing"})
    with (
        nomad_cluster.submitted(broken["crashing"][0], keep_id=True),
        pytest.raises(CheckFailed, match=r"^5 jobs fail after the rollout: crashing, hidden, sick, migrate, report"),
        rehearsal(nomad_cluster, jobs=[folder], settle=8, within=60),
    ):
        touch(nomad_cluster, flag)
    assert not {name: rows[name].cause for name, (_, cause) in broken.items() if cause not in rows[name].cause}


def test_a_job_that_survives_fails_if_its_next_deployment_would(
    nomad_cluster: Cluster, tmp_path: Path, rows: dict[str, JobEvent]
) -> None:
    """An edit stands for servers that read the file differently; tests/hosts/rollout has those."""

    def jobs(**scripts: str) -> Path:
        periodic = {"top": BATCH + team_jobs.YEARLY, "group": NO_RETRY}
        return written(tmp_path, {name: job(name, script, **periodic) for name, script in scripts.items()})

    files = read_jobs(nomad_cluster, [jobs(broken="true", sound="true")])
    with surviving(nomad_cluster, "change", files, within=SECONDS) as proved:
        jobs(broken="exit 9", sound="exit 0")
        with pytest.raises(CheckFailed, match=r"^the job broken fails .* submitted again: .*Exit Code: 9"):
            proved.verify()
    assert states(rows) == {"broken": ("works", "fails"), "sound": ("works", "works")}


def test_a_change_that_stops_lists_its_jobs(nomad_cluster: Cluster, tmp_path: Path, rows: dict[str, JobEvent]) -> None:
    files = read_jobs(nomad_cluster, [written(tmp_path, {"once": WORKING["once"]})])
    with (
        pytest.raises(DeployError, match=r"^no host\n- not judged, since the rollout stopped: once"),
        surviving(nomad_cluster, "rollout", files),
    ):
        raise DeployError("no host")
    assert states(rows) == {"once": ("works", "not judged")}


@pytest.mark.ci
def test_a_registered_service_that_refuses_fails_unless_it_is_for_udp(
    nomad_cluster: Cluster, tmp_path: Path, rows: dict[str, JobEvent]
) -> None:
    deaf = job("deaf", team_jobs.ON_LOOPBACK, group=team_jobs.service(path=None))
    files = read_jobs(nomad_cluster, [written(tmp_path, {"deaf": deaf, "udp": WORKING["udp"]})])
    with pytest.raises(CheckFailed, match=r"^the job deaf fails .* refuses connections; .* only on 127\.0\.0\.1"):
        require_working(nomad_cluster, files, settle=1)
    assert rows["udp"].after == "works"


def test_a_service_behind_its_hosts_firewall_fails(nomad_cluster: Cluster, tmp_path: Path) -> None:
    files = read_jobs(nomad_cluster, [written(tmp_path, {"web": WORKING["web"]})])
    chain = 'chain input { type filter hook input priority 0; iifname != "lo" tcp dport 20000-32000 drop; }'
    try:
        for host in nomad_cluster.clients:
            host.run(f"nft 'table inet team {{ {chain}; }}'", sudo=True)
        with pytest.raises(CheckFailed, match=r"^the job web fails .* does not respond to other hosts.*firewalls"):
            require_working(nomad_cluster, files, settle=1)
    finally:
        for host in nomad_cluster.clients:
            host.run("nft delete table inet team", sudo=True, check=False)


def test_the_copy_that_shows_ignored_settings_never_runs(
    nomad_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    spec, stop, seen = prepare(nomad_cluster.nomad, job("once", top=BATCH)), Job.stop, []

    def look_and_stop(copy: Job) -> None:
        seen.append((copy.nomad.job(copy.id)["Stop"], copy.allocations(), copy))
        stop(copy)

    monkeypatch.setattr(Job, "stop", look_and_stop)
    spec["TaskGroups"][0]["Retired"] = True
    assert ignored_settings(nomad_cluster, spec, spec) == ["g/Retired"]
    ((stopped, allocations, copy),) = seen
    assert (stopped, allocations, copy.nomad.find_job(copy.id)) == (True, [], None)
