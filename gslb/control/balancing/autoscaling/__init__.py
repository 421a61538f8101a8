"""Autoscaling: starts and stops the servers of a pool according to its load."""
