"""Stores and queries the events and the traffic of all nodes for 30 days."""
