"""What a configuration expects to find in its account, and the two ways to create it first."""
