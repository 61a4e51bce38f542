"""Plan and apply a deployed configuration again."""
