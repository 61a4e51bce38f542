"""Clients of the agents' HTTP APIs: independent of environment variables, and with a time-out on every request."""
