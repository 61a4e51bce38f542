"""Packer in an AWS account: read a template, judge it, build from a rewritten copy, and find what Packer left."""
