"""The sessions of pytest that a night starts."""
