"""Learns which resolvers an edge protects from floods, and reports floods."""
