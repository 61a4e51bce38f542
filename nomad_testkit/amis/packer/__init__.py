"""Packer: run it, and for an AWS account read a template, judge it, and build from a rewritten copy."""
