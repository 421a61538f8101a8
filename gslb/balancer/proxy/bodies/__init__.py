"""The components of a RequestHandler: body buffering, the access log, mirroring, and cached sessions."""
