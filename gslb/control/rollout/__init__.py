"""Changes the configuration by a confirmed commit. Begin with transitions.py and commit.py."""
