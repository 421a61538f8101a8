"""Exchanges reports with the other nodes through the shared store."""
