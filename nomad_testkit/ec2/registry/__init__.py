"""The cloud's container registry, which hosts reach under the names of the real ones."""
