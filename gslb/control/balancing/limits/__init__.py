"""Shares rate limits and the limits of servers among the nodes of a region."""
