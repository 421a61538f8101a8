"""Builds and measures the GeoIP database that ships with gslb.

It runs from a checkout, and is not installed with gslb. See data/README.md.
"""
