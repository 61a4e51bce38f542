"""The Consul and Nomad agents on one host: how they are installed, and how to reach them. It knows no cluster."""

from nomad_testkit.old_names import provide_old_names

provide_old_names(__name__)
