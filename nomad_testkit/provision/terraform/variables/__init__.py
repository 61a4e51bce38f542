"""A configuration's variables: find those that a run sets, and choose their values."""
