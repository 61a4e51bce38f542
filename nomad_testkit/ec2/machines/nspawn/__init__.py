"""Hosts that are containers of systemd-nspawn, and share the kernel of the machine."""
