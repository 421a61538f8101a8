"""Checks where each domain leads, and orders and renews its certificate. Only edges do this."""
