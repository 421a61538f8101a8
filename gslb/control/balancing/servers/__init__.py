"""Servers that are registered through the admin API or discovered by DNS."""
