"""The steps of `gslb drill --live` at the nodes, and the requests that they count."""
