"""What a night shows while it runs, and one writer for each format of its verdict."""
