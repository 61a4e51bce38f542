"""What `init` reads of a repository's CI and git layout, and how it fits the bundled workflows to them."""
