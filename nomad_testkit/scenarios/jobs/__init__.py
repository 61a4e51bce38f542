"""Run a project's own jobs, prove that they work, and prove it again after a change."""
