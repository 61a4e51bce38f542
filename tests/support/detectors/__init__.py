"""Inputs that make each detector fail in each way, beside sound inputs that resemble them.

A family is a function that yields cases. Each case asserts how its input is judged, and gives the failures that a
night would store. `pins` compares those with tests/releases/detectors. Change no input of a case that is pinned.
"""
