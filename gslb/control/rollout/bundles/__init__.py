"""Distributes the signed configurations of `gslb apply` to all nodes."""
