"""What a test has done to a cluster, so that checks can tell evidence from what the servers knew before."""
