"""The parts of a record that need only one look: what the cloud grants, the team's files, and Terraform's resources.

Each module makes the facts of some sections, and compares them by their effect.
"""
