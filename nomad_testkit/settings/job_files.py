"""The former place of jobs/search.py, for the modules that still import it from here."""

from __future__ import annotations

from pkgutil import resolve_name

# The settings are a layer below the jobs.
_search = resolve_name("nomad_testkit.jobs.search")

SUFFIXES = _search.SUFFIXES
files_among = _search.files_among
has_job_resources = _search.has_job_resources
has_usual_suffix = _search.has_usual_suffix
is_job_file = _search.is_job_file
job_configurations = _search.job_configurations
job_files = _search.job_files
matching = _search.matching
