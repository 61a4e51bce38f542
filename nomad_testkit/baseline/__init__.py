"""Record how a running cluster behaves, and compare two records.

`observer` looks at a cluster through the modules of `sources`, and makes a `record`. `comparison` is a pure function
over two records, and `losses` has its rules.
"""
