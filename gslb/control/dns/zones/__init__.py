"""Applies dynamic updates to zones (RFC 2136), and notifies secondaries."""
