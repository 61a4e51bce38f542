"""The hosts that a configuration has created: their groups, roles, login and credentials."""
