"""Inspect an image through one instance of it that was launched without user data.

The instance has booted, so cloud-init and enabled agents have written their own keys and ids. The image's files are
those that were created or last changed before the launch. The host needs a shell and GNU's tools, but no Python.
"""
