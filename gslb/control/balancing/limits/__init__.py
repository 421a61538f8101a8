"""Shares rate limits among the nodes of a region."""
