"""The phases of a request and of a connection to a server, and the ways between them.

Each object changes only its own phase, in a method that is named after the event. A check at every
change would slow down the hot path. So the proxy's tests make it instead, against the tables below
(tests/support/proxy/request_phases.py). The client's connection has phases of its own, which it shares
with the front door: see http/listeners/http_server.py.

An `UpstreamRequest`:

                       ┌──────────── a connection is idle ────────────┐
                       │                                              ▼
    COLLECTING ◄───► READY ───► QUEUED or CONNECTING, in turns ───► WAITING ───► STREAMING
                       ▲                     ▲                        │
                       │                     └── the try has failed ──┘
                       │
                       └─── from every phase: the response has ended, or gslb answers itself

A request that needs a login also goes from READY to AUTHENTICATING and back, before or after COLLECTING.
So does one that comes back from another region, from the phase in which its try has failed there.

Two things follow from it. Nothing leads back from STREAMING to another try, because the client has
got a head. And COLLECTING ends in READY, because only a route's checks run before it, and its other
steps afterwards: a slow upload must not count against a limit, or keep a server that may be gone.

A request that is cancelled keeps its phase, since the access log and the outcomes ask how far it
has got. Its connection closes, or an error follows.

An `Upstream`:

    FREE ───► REQUEST_SENT ───► READING_HEAD ───► READING_BODY ───► FREE
                                either may be skipped                    from each: DISCONNECTED

Before READING_BODY, it may be INTERCEPTED: the head waits while region_retry.py decides who answers.

After a 101 response, it stays where it is, and a Tunnel takes over its transport.
"""

from collections.abc import Mapping
from enum import Enum, auto


class RequestPhase(Enum):
    """What a request waits for. Its `deadline` limits that wait, except in a tunnel."""

    READY = auto()  # for nothing: there is no request, or it has yet to be dispatched
    COLLECTING = auto()  # for its body, which is being buffered
    AUTHENTICATING = auto()  # for the verdict of a login; only single sign-on has a deadline
    QUEUED = auto()  # for a free slot at a server, or for a primary
    CONNECTING = auto()  # for a connection, for the next try, or for the lookup of its session
    WAITING = auto()  # for the head of the response
    STREAMING = auto()  # for the client to get the rest of the response, or for its tunnel to end


class UpstreamPhase(Enum):
    """How far a connection to a server has got with a response."""

    FREE = auto()
    REQUEST_SENT = auto()  # no byte of the response has arrived
    READING_HEAD = auto()  # a part of the head has, an interim response, or one that isn't plain
    INTERCEPTED = auto()  # the final head has, and is neither forwarded nor discarded yet
    READING_BODY = auto()
    DISCONNECTED = auto()


# The hot path uses these names, since it takes much longer to look up the member of an Enum.
READY, COLLECTING, AUTHENTICATING, QUEUED, CONNECTING, WAITING, STREAMING = RequestPhase
FREE, REQUEST_SENT, READING_HEAD, INTERCEPTED, READING_BODY, DISCONNECTED = UpstreamPhase

# In these phases, a pool keeps the client waiting. It isn't to blame for the time of a login.
BEFORE_RESPONSE = QUEUED, CONNECTING, WAITING

# The phases that may follow each one. To stay in a phase is always allowed.
REQUEST_TRANSITIONS: Mapping[RequestPhase, tuple[RequestPhase, ...]] = {
    READY: (COLLECTING, AUTHENTICATING, QUEUED, CONNECTING, WAITING),
    COLLECTING: (READY,),
    AUTHENTICATING: (READY,),
    QUEUED: (AUTHENTICATING, CONNECTING, WAITING, READY),
    CONNECTING: (AUTHENTICATING, QUEUED, WAITING, READY),
    WAITING: (AUTHENTICATING, QUEUED, CONNECTING, STREAMING, READY),
    STREAMING: (READY,),
}
UPSTREAM_TRANSITIONS: Mapping[UpstreamPhase, tuple[UpstreamPhase, ...]] = {
    FREE: (REQUEST_SENT, DISCONNECTED),
    REQUEST_SENT: (READING_HEAD, READING_BODY, FREE, DISCONNECTED),
    READING_HEAD: (INTERCEPTED, READING_BODY, FREE, DISCONNECTED),
    INTERCEPTED: (READING_BODY, DISCONNECTED),
    READING_BODY: (FREE, DISCONNECTED),
    DISCONNECTED: (),
}
