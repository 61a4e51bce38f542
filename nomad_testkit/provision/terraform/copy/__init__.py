"""Changes that only a run's copy of a configuration needs. Each is listed among the substitutions."""
