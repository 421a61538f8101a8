"""gslb: a geo-distributed global server load balancer that one team can run itself."""

import os

__version__ = "0.5.0"

# Otherwise pydantic reads the entry points of all installed packages, and a single damaged one stops
# every node and command. It has no other switch for this.
os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")
