"""List the changes between two stored AMIs of the embedded EC2, and apply some of them as one more layer.

Nothing is booted: a stored AMI is a directory tree.
"""
