"""Where a record's facts come from. Each module turns what one host reports into sections of facts."""
