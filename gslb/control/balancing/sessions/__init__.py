"""Shares sticky sessions between workers, and between nodes through Redis."""
