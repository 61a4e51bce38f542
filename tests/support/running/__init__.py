"""What runs and watches the tests: limits, plugins of pytest, and coverage."""
