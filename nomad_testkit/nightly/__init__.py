"""A night: its steps, in the order of `steps.run_night`, and the outputs that state its verdict."""
