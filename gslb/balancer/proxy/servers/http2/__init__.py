"""HTTP/2 to servers. Each Upstream is a stream of a shared connection."""
