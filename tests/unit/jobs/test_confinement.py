"""Which jobs are known to leave their host as it is."""

import pytest

from nomad_testkit.jobs.confinement import is_confined

DOCKER = 'driver = "docker"\nconfig {\nimage = "a"\n%s\n}'
TASKS = {
    'driver = "exec"\nconfig { command = "a" }': True,
    DOCKER % 'volumes = ["local/a:/etc/a"]': True,
    'driver = "raw_exec"': False,
    "driver = var.driver": False,
    'driver = "exec"\nuser = "root"': False,
    'driver = "exec"\nconfig { pid_mode = "host" }': False,
    'driver = "exec"\nvolume_mount { volume = "a" }': False,
    'driver = "exec"\ndynamic "volume_mount" { for_each = var.a }': False,
    'driver = "exec"\nidentity { env = true }': False,
    DOCKER % "privileged = true": False,
    DOCKER % 'volumes = ["/etc:/host"]': False,
    DOCKER % 'volumes = ["local/../../..:/host"]': False,
    DOCKER % 'volumes = ["local/${var.a}:/host"]': False,
    DOCKER % "volumes = var.a": False,
    DOCKER % 'mount { type = "bind" }': False,
    "[[ template . ]]": False,
}


@pytest.mark.parametrize(("task", "expected"), TASKS.items())
def test_every_task_has_to_be_isolated(tmp_path, task, expected):
    first = 'task "first" { driver = "exec" }'
    (file := tmp_path / "a.nomad").write_text(f'job "a" {{\ngroup "a" {{\n{first}\ntask "a" {{\n{task}\n}}\n}}\n}}')
    assert is_confined(file) == expected


@pytest.mark.parametrize(
    "text",
    [
        'job "a" {\ntask "a" { driver = "raw_exec" }\n}',
        'job "a" {\ndynamic "group" { for_each = var.a }\n}',
        'job "a" {\ngroup "a" {\nservice {\nconnect {\nsidecar_task { driver = "raw_exec" }\n}\n}\n}\n}',
        '{"Job": {"TaskGroups": []}}',
        "",
    ],
)
def test_a_task_in_another_place_or_form_counts(tmp_path, text):
    (file := tmp_path / "a.nomad").write_text(text)
    assert not is_confined(file)
