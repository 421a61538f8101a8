"""Compares the answers that clients get under two Plans or two Statuses."""
