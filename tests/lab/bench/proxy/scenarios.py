"""The situations in which the proxies are measured."""

from dataclasses import dataclass

HOST = "app.example.com"
MIB = 1 << 20
PADDING = "x" * 1000  # of a small response
# With one route by a header and the default route, there are 20.
PREFIXES = tuple(f"/s{number}/" for number in range(18))
# The rate limit for each address. No user reaches it.
RATE_PER_S = 50
BURST = 500
HSTS = "max-age=63072000"


@dataclass(frozen=True, slots=True)
class Scenario:
    """A configuration and its load. Clients always use TLS.

    Attributes:
        full_stack: With sticky sessions, least connections, a rate limit, routes, HSTS and an access log.
        frontdoor: gslb is an edge, and all proxies use TLS to their server.
        resource: What users ask for: `small`, `large` or `upload`.
        in_flight: The number of users that wait for a response at a time.
        connections_max: The limit of HAProxy, and of nginx, which allocates memory for it in advance.
        keeps_idle: gslb and HAProxy keep silent connections for an hour, and also listen for TCP.
        tracing: gslb's setting of that name.
    """

    title: str
    full_stack: bool = False
    http2: bool = False
    frontdoor: bool = False
    resource: str = "small"
    users: int = 200
    in_flight: int = 32
    connections_max: int = 2000
    keeps_idle: bool = False
    tracing: tuple[tuple[str, str], ...] = ()


SCENARIOS = {
    "tls-h1": Scenario("TLS only, HTTP/1.1"),
    "full-h1": Scenario("full stack, HTTP/1.1", full_stack=True),
    "full-h2": Scenario("full stack, HTTP/2", full_stack=True, http2=True),
    "upload": Scenario("upload of 1 MiB", resource="upload", users=8, in_flight=8),
    "frontdoor-large": Scenario(
        "download of 1 MiB, front door", frontdoor=True, resource="large", users=8, in_flight=8
    ),
}
