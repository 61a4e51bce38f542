"""What `init` finds in a repository, the obstacles to its first night, and the files that it gets."""
