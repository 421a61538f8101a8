"""HTTP/2 to servers: each Upstream is a stream of a connection that many share. `listeners/http2/` has the codec."""
