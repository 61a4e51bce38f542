"""The vendors' cloud images: which AMIs they are, and how they are downloaded and verified."""

PROGRAMS = ("bsdtar", "gpgv", "mcopy", "qemu-img", "sfdisk")
"""What this machine needs to verify and import them."""
