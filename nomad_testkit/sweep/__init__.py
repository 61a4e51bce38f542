"""Find a run's resources by tag and journal, delete them, and prove that nothing is left."""
