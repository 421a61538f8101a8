"""HTTP/2: each stream looks like a connection of HTTP/1.1 to the rest of gslb. `proxy/http2/` has the servers' side."""
