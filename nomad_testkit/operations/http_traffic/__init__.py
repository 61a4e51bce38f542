"""Steady HTTP requests to a service during operations and faults, and the verdict on them."""
