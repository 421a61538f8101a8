"""The proxy's side towards the servers: it sends a request, and reads the response.

Nothing here knows routes or sessions. Another region is just a server of a special pool.

1. pool.py has a pool's servers, and server_connections.py the idle connections of each. If all servers
   are full, a request waits in request_queue.py. stream_share.py keeps long streams from taking all slots.
2. upstream_request.py makes the tries of one request, and reports to its owner, the RequestHandler.
3. If no connection is idle, connector.py opens one. protocols.py chooses the HTTP version, and
   sni.py keeps connections apart that were opened for different TLS names.
4. upstream.py is that connection, and parses the response. In http2/, it is one stream of a shared
   connection instead.

dead_peers.py ends the connections to a region or an HTTP/2 server that has vanished.
"""
