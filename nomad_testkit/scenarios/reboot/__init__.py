"""Show that hosts survive a reboot, and that a new client can join."""
