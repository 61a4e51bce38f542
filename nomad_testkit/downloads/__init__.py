"""Verified, cached fetches and builds: the agents, the base image, and the cache that keeps them."""

from nomad_testkit.old_names import provide_old_names

provide_old_names(__name__)
