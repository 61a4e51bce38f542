"""The bodies of the bundled suites, without pytest."""
