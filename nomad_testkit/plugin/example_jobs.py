"""The jobs that the bundled suites run if no setting names any."""

from pathlib import Path

from nomad_testkit.examples.example import Example
from nomad_testkit.jobs.search import SUFFIXES, is_job_file
from nomad_testkit.plugin.topologies import TOPOLOGIES


def jobs_of_example(example: Example | None) -> list[Path]:
    """List all jobs at the top of an example, but not copies of the bundled ones, which need python3."""
    if example is None or not example.folder.is_dir():
        return []
    folders = [Example.load(name).folder for name in TOPOLOGIES.values()]
    bundled = {file.read_bytes() for folder in folders for file in _jobs_in(folder)}
    own = [file for file in _jobs_in(example.folder.absolute()) if file.is_file() and file.read_bytes() not in bundled]
    return sorted(own, key=lambda file: not file.name.endswith(SUFFIXES))  # of two with one id, the first is judged


def _jobs_in(folder: Path) -> list[Path]:
    return [file for file in sorted(folder.iterdir()) if not file.name.startswith(".") and is_job_file(file)]
