"""Stand-ins for hosts, agents, accounts and sites."""
