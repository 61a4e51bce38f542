"""Values that work for the required variables of a configuration or template, since a night is thrown away."""
