"""Monitors the nodes: presence, workers, host resources, and differences."""
