"""Migration of a domain from another DNS provider: the implementation of `gslb zone import`."""
