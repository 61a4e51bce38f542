"""What root does to the kernel on EC2 and cannot do to a shared one: it is checked, recorded, and has no effect."""
