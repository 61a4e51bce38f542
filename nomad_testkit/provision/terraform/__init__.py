"""Terraform and OpenTofu: read a configuration, apply a copy of it, and destroy it from the kept state."""
