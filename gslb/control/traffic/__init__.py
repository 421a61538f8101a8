"""The traffic of a region node: its samples, the figures derived from them, and their history."""
