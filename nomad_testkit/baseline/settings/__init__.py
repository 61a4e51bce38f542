"""One rule for agents, units and files: what the team had set, and is now empty or back at its default, is a loss."""
