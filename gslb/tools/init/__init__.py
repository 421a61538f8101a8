"""``gslb init`` and ``gslb hosts``: create and change the folder of a cluster."""
