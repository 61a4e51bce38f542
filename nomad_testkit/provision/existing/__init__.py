"""An existing cluster, which `connect` finds and nothing destroys; `targets.connected` reaches its agents."""
