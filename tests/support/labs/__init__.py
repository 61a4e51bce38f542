"""Set-ups in which a test tries something: clouds, machines, repositories and tools."""
