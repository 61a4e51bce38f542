"""What a fresh deployment has created, without secrets and without what differs between any two deployments."""
