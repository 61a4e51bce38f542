"""Replace the hosts of a cluster by hosts of another AMI, and judge the result."""

from nomad_testkit.old_names import provide_old_names

provide_old_names(__name__)
