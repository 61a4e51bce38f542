"""Boot one more client as a virtual machine from the disk of its AMI, and judge what only a real boot shows."""

NOT_BOOTED = "kernel not booted"
"""Begins the line by which a verdict says so."""
NO_KVM = "this machine has no working KVM; nomad_boot = true boots it on an emulated processor, which takes minutes"
TURNED_OFF = "nomad_boot is false"
