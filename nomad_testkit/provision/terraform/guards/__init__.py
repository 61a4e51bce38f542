"""Keep a configuration away from everything that is not its own run."""
