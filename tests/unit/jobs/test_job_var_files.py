"""A job's var file is recognized by its keys."""

from pathlib import Path

import pytest

from nomad_testkit.jobs.var_files import declared_by, job_variables_in

BOTH = 'tag = "1"\nreplicas = 2\n'


def is_job_var_file(file: Path, jobs: list[Path]) -> bool:
    return bool(job_variables_in(file, declared_by(jobs)))


@pytest.fixture
def jobs(tmp_path: Path) -> list[Path]:
    texts = {
        "web.nomad.hcl": 'variable "tag" {}\njob "web" {}\n',
        "db.nomad": 'variables {\n  replicas = 1\n}\njob "db" {}\n',
        "api.nomad.json": '{"variable": {"zone": {}}, "job": {"api": {}}}',
    }
    for name, text in texts.items():
        (tmp_path / name).write_text(text)
    return [*(tmp_path / name for name in texts), tmp_path / "deleted.nomad"]


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("prod.hcl", BOTH, True),
        ("prod", "replicas = 2", True),
        ("prod.tfvars", BOTH, True),
        ("prod.json", '\ufeff{"zone": "a",\r\n"tag": "1"}', True),
        ("prod.hcl", '\ufefftag = "1"\r\n# two\r\nreplicas = <<EOT\r\n2\r\nEOT\r\n', True),
        ("prod.hcl", BOTH + "zoen = 1", True),
        ("prod.vars", 'tag = "1"\nzoen = 1', True),
        ("prod.hcl", 'tag = "1"\nzoen = 1', False),
        ("package.json", '{"name": "x", "version": "1", "tag": "latest"}', False),
        ("nested.json", '{"image": {"tag": "1"}}', False),
        ("agent.hcl", BOTH + "client {\n}\n", False),
        ("prod.hcl", 'tag = "1', False),
        ("prod.hcl", "", False),
        ("prod.hcl.bak", BOTH, False),
        ("deploy.sh", 'tag="1"\n', False),
        ("prod.pkrvars.hcl", BOTH, False),
        ("deep.json", '{"tag": ' + "[" * 50_000 + "]" * 50_000 + "}", False),
    ],
    ids=lambda value: str(value)[:20],
)
def test_keys_decide(tmp_path: Path, jobs: list[Path], name: str, text: str, expected: bool) -> None:
    (tmp_path / name).write_text(text, newline="")

    assert is_job_var_file(tmp_path / name, jobs) is expected


def test_jobs_directories_and_missing_files_are_no_var_files(tmp_path: Path, jobs: list[Path]) -> None:
    assert not any(is_job_var_file(path, jobs) for path in [*jobs, tmp_path])


def test_tfvars_that_terraform_declares_are_its_own(tmp_path: Path, jobs: list[Path]) -> None:
    (tmp_path / "env").mkdir()
    (tmp_path / "main.tf").write_text('variable "tag" {}\n')
    (tmp_path / "env/prod.tfvars").write_text('tag = "1"\n')
    (tmp_path / "env/jobs.tfvars").write_text(BOTH)

    assert [file.name for file in (tmp_path / "env").iterdir() if is_job_var_file(file, jobs)] == ["jobs.tfvars"]
