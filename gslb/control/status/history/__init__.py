"""Stores and queries the events and the traffic that this node has seen."""
