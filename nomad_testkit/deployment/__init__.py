"""The one lifecycle of a cluster: create, wait until ready, collect evidence, destroy."""
