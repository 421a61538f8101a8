"""Monitors the health of regions, services, servers and name servers."""
