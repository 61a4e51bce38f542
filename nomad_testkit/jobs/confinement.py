"""Tell from a job's text that its tasks cannot change their host. Whatever is not known to be harmless counts."""

import re
from collections.abc import Iterator
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.jobs.files import read_source

_OF_ANY = {"command", "args", "work_dir"}
_OF_CONTAINERS = {
    *("image", "entrypoint", "ports", "auth", "auth_soft_fail", "force_pull", "image_pull_timeout", "hostname"),
    *("labels", "init", "tty", "cap_drop", "readonly_rootfs", "dns_servers", "extra_hosts", "volumes"),
}
_HARMLESS = {
    "exec": _OF_ANY,
    "java": {"jar_path", "class", "class_path", "jvm_options", "args", "work_dir"},
    "docker": _OF_ANY | _OF_CONTAINERS,
}
"""The drivers that isolate a task, each with the keys of `config` that do not weaken that."""
_WAYS_OUT = {"volume_mount", "csi_plugin", "identity"}
"""With an identity, a task may use Nomad's API."""
_OWN_DIRECTORY = re.compile(r"(\./)?(local|secrets)(/\w[\w.-]*)*/?:")
"""The source of a volume that is within the task's directory."""


def is_confined(file: Path) -> bool:
    """Return whether all tasks of a job file are isolated from their host; False if it cannot be read as HCL."""
    try:
        jobs = Block.parse(read_source(file).text, file.name).blocks("job", 1)
        return bool(jobs) and all(_is_isolated(task) for job in jobs for task in _tasks(job))
    except TestkitError, OSError, ValueError:
        return False


def _tasks(job: Block) -> Iterator[Block]:
    for group in (job, *job.blocks("group", 1)):
        yield from group.blocks("task", 1)
        for service in group.blocks("service"):
            for connect in service.blocks("connect"):
                yield from connect.blocks("sidecar_task")


def _is_isolated(task: Block) -> bool:
    driver, keys = task.value("driver"), task.keys()
    if not isinstance(driver, str) or driver not in _HARMLESS or _WAYS_OUT & keys.keys():
        return False
    if "user" in keys and driver != "docker":  # the files of a chroot are hard links to the host's
        return False
    return all(_is_harmless(config, _HARMLESS[driver]) for config in task.blocks("config"))


def _is_harmless(config: Block, keys: set[str]) -> bool:
    volumes = config.value("volumes") or []
    if not isinstance(volumes, list):
        return False
    return all(_OWN_DIRECTORY.match(str(volume)) for volume in volumes) and keys.issuperset(config.keys())
