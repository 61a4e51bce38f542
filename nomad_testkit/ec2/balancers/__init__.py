"""Load balancers: moto keeps their settings, and an HAProxy for each forwards the traffic. Loaded at first use."""
