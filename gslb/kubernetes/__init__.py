"""Reads host names and endpoints from the API server of a Kubernetes cluster."""
