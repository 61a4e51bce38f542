"""The step `culprit`: find the changes that have made a night red, by trying them."""
