"""The login to hosts that may lack the run's key, its user or an open SSH port."""
