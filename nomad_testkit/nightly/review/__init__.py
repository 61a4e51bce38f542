"""A review: a night whose start is the merge base, and which releases nothing."""
