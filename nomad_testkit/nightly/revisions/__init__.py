"""The two revisions that a night compares, and the store that keeps them between nights."""
