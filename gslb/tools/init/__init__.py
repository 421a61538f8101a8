"""``gslb init``: turns a few answers into a configuration, and a folder for each host."""
