"""The demo: a complete cluster on loopback, with sample backends and visitors."""
