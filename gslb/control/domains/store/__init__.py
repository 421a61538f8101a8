"""Keeps the domains and their certificates on each node, and in step with the other nodes."""
