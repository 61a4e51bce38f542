"""Jobs of tests: their files, their copies and services, and probe jobs."""

from nomad_testkit.old_names import provide_old_names

provide_old_names(__name__)
