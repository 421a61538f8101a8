"""The HTTP reverse proxy: forwards requests to servers.

Each worker has one `Proxy` (`proxy.py`). It builds the components, applies new configurations, and
checks all deadlines in a periodic sweep, which serves requests between its steps (`http/sweeper.py`).

The life of a request:

1. `connection.py`: the client's `Connection` parses the head, adds the forwarding fields, and
   creates the `HttpExchange` (`exchange.py`), which holds all that is decided about the request.
2. `handler.py`: `RequestHandler.dispatch` finds the route, and runs its steps. If the body is incomplete,
   `bodies/uploads.py` buffers it first, so that a slow client occupies no server.
3. `rules.py` has compiled these steps for each Plan: access rules, limits (`limiter.py`), login (`auth/`),
   rewrite, split, and the choice of a server (`sticky.py`, `servers/pool.py`). A route has only those that
   it needs. If all servers are full, the request waits in `servers/request_queue.py`.
4. `servers/upstream_request.py`: the `UpstreamRequest` sends the request on an idle connection, or on a new
   one from `servers/connector.py`. If a try fails, it chooses another server.
5. `servers/upstream.py`: this connection, an `Upstream`, reads the response.
6. `RequestHandler.send_head` runs the route's response steps, and `response_writer.py` writes the result.
   If the client falls behind, `bodies/downloads.py` buffers the rest.
7. `response_done` goes back up: the UpstreamRequest counts the response, the RequestHandler logs it and
   releases its limits, and the connection (`client_side.py`) waits for the next request.

A request may also go to another region, or wait for a primary. `placement.py` has the table of these
ways, and `regions/` makes the decisions. If no server answers it, `responder.py` does.
After a 101 response, `tunnel.py` takes over both connections. `long_connections.py` decides when tunnels
and streams leave the region. Each HTTP/2 stream has a Connection of its own
(`gslb/http/http2/`). The front door takes the same path, with steps that choose a region.
With `tracing`, subclasses of the RequestHandler and the UpstreamRequest record spans: see `spans.py`.

Each object changes only its own state, in methods that are named after events
(tests/integration/repo/test_request_state.py checks this). These hold that of a request:

- The `HttpExchange` has what the client has sent, and what was decided about it. Each request gets a
  new one, so this is the place for the state of a new feature: it never has to be reset. Where the
  request is served is one value, its `placement`.
- The `UpstreamRequest` has the message to forward, the current try, and the deadline. `phases.py`
  has its phases, with a diagram. It is reused, and `begin` resets it. What lasts only as long as
  the tries in one region belongs in its `RequestRetries`, which is then dropped as a whole.
- An `UnfinishedRequest` has the buffered body of the request, and a `Download` that of the response.
- The `ResponseWriter` knows how the response is framed, and whether it is the connection's last.
  The `Connection` has the parser of the request's body, and the client that a proxy has named.

The `RequestHandler` only connects them. A connection keeps it for all its requests.

An unexpected exception is logged and ends its request at once: with the error `internal_error`, or
by aborting a response that has begun. For this, each callback through which the event loop enters
a request's code uses `with request.contained()`, or that of the client's connection. So does each
loop over several requests, as in the sweep and the queue. Code further inside needs no precautions.

Imports follow the request, and import-linter checks this. Events travel the other way, so a module
that reports them declares its callbacks as a `typing.Protocol`.

All requests take this one way. A head is read once (`http/request_head.py`, `http/response_head.py`),
and each stage that only some heads need is skipped for the others. So a special field, such as
X-Forwarded-For or Keep-Alive, costs only its own handling. A head that needs no change is *plain*, and
is forwarded as it came.
"""
