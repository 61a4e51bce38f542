"""Read a configuration without running anything: its modules, providers and references."""
