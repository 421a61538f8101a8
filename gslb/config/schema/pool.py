"""The schema of pools and servers."""

import re
from collections.abc import Mapping
from dataclasses import astuple, replace
from functools import partial
from pathlib import PurePath
from typing import Annotated, Any, Literal
from urllib.parse import urlsplit

from annotated_types import Ge, Le, MaxLen
from pydantic import (
    AfterValidator,
    BeforeValidator,
    Field,
    PlainValidator,
    Strict,
    ValidationInfo,
    model_validator,
)

from gslb.balancer.own_address import is_admin_socket
from gslb.balancer.request_key import parse_key
from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.config.schema import plugins
from gslb.config.schema.limits import LIMITS_MAX
from gslb.config.schema.plugins import refusal_at
from gslb.health.check import CHECKS, Command
from gslb.health.checks.tcp import TcpCheck
from gslb.health.checks.tls import TlsCheck
from gslb.model import (
    BreakerRule,
    Connections,
    Discovery,
    HealthCheck,
    Queue,
    Retries,
    RouteTimeouts,
    ScalingRule,
    Server,
    ServerTls,
    SlowStart,
    Sticky,
    Thresholds,
)
from gslb.model.balancing import DECLINED_STATUSES, StreamSlots
from gslb.model.keys import Hint, NullIs, Section, ShortForm, WrittenAs, fields_of, refusal
from gslb.model.listeners import ADMIN_SOCKET_PREFIX, UNIX_PATH_BYTES_MAX
from gslb.model.routes import BodySize
from gslb.model.server_address import unix_path
from gslb.model.types import (
    PORT_MAX,
    SERVER_ID,
    TOKEN,
    Name,
    Percentage,
    ServerId,
    check_authorization,
    server_host,
)
from gslb.model.units import Duration, DurationRange, host_port, split_host_port

SERVERS_MAX = 100_000
WEIGHT_MAX = 10_000
_HOST_PORT = re.compile(r"(\[.*\]|[^:]*):[0-9]{1,9}").fullmatch


def _refuse_url(text: str) -> None:
    """Refuse a server that is written as in nginx's `proxy_pass`, and show its correct form."""
    try:
        url = urlsplit(text)
        port = url.port or "PORT"
    except ValueError:
        return
    if url.hostname:
        tls = ", and give the pool `tls: {}`" if url.scheme == "https" else ""
        remedy = f'write {{host: "{url.hostname}", port: {port}}}{tls}'
        raise refusal("a server is not a URL", remedy)


def _parse_host(text: str) -> str:
    path = unix_path(text)
    if path is None:
        _refuse_url(text)
        return server_host(text)
    if not path.startswith("/") or "\0" in path or len(path.encode()) > UNIX_PATH_BYTES_MAX:
        remedy = (
            f"write an absolute path of at most {UNIX_PATH_BYTES_MAX} bytes: unix:/run/app.sock"
        )
        raise refusal(f"{text!r} is not a Unix socket", remedy)
    if is_admin_socket(path):
        remedy = f"give the socket a name that doesn't begin with {ADMIN_SOCKET_PREFIX}"
        raise refusal(f"{text!r} may be the admin API of a node", remedy)
    return text


class ServerSection(Section):
    """One server."""

    id: ServerId | None = Field(
        None,
        description="its name in status, logs and sessions; default: `host:port`, or the socket's name",
    )
    host: Annotated[
        str, AfterValidator(_parse_host), Hint("IP address, host name or unix:path")
    ] = Field(
        description="its address, host name or Unix socket; for a name with several addresses, use `discover`"
    )
    port: Annotated[int, Ge(1), Le(PORT_MAX), NullIs(0)] = Field(
        0, description="its port; required, except for a Unix socket"
    )
    weight: Annotated[int, Ge(0), Le(WEIGHT_MAX)] = Field(
        1, description="its share of requests, relative to the others; 0: no new requests"
    )
    max_connections: Annotated[int, Ge(0), Le(1_000_000)] = Field(
        0,
        description=(
            "the maximum number of concurrent requests, from all nodes of the region; 0: no limit"
        ),
    )
    priority: Annotated[int, Ge(0), Le(100)] = Field(
        0, description="available servers with the lowest number get all requests; so 1 is a backup"
    )

    @model_validator(mode="after")
    def _has_one_address(self) -> ServerSection:
        is_socket = unix_path(self.host) is not None
        if not is_socket and not self.port:
            raise refusal("'port' is missing", "add its port, such as port: 8080")
        if is_socket and self.port:
            raise refusal_at(("port",), "a Unix socket has no port", "remove port")
        if is_socket and not SERVER_ID(self.name):
            raise refusal(f"{self.name!r} can't be a server's id", "add one, such as id: app-1")
        return self

    @property
    def name(self) -> str:
        """The server's ``id``, which defaults to ``host:port``, or to its socket's file name."""
        if path := unix_path(self.host):
            # An id is one segment of a URL or of an override's target, so it can't have a slash.
            return self.id or PurePath(path).name
        return self.id or host_port(self.host, self.port)

    def rule(self) -> Server:
        return Server(
            self.name, self.host, self.port, self.weight, self.max_connections, self.priority
        )


def _expand_server(address: str) -> dict[str, object]:
    """Convert ``host:port``. Anything else is a host, such as a socket, or one that lacks its port."""
    if not unix_path(address) and _HOST_PORT(address):
        host, port = split_host_port(address)
        return {"host": host, "port": port}
    return {"host": address}


def _parse_queue(value: object) -> object:
    if value is False:
        return None
    return {} if value is True or value is None else value


def _parse_health(value: Any, info: ValidationInfo) -> HealthCheck | None:
    if value == "none":
        return None
    if not isinstance(value, Mapping):
        remedy = f"write {{type: http, path: /health}}; types: {', '.join(CHECKS.known())}; or none"
        raise refusal("this is not a check", remedy)
    if info.data.get("role"):
        value = {"initial": "down", **value}
    health = plugins.build_check(HealthCheck, value, info.context)
    if health.tls is not None and isinstance(health.check.request(), Command | None):
        remedy = "write type: tls or type: http, or remove tls"
        raise refusal_at(("tls",), "this check makes no TLS handshake", remedy)
    return health


def _validate_sticky(rule: Sticky) -> Sticky:
    if rule.by != "cookie" and not (rule.by.startswith("learned:") and TOKEN(rule.by[8:])):
        try:
            parse_key(rule.by)
        except ValueError:
            kinds = "cookie, client_ip, header:NAME, query:NAME, cookie:NAME, learned:NAME"
            raise refusal_at(
                ("by",), f"{rule.by!r} can't identify a session", f"known: {kinds}"
            ) from None
    return rule


def _without_name(value: Any) -> Any:
    """Leave the cookie's name unset unless it is configured; compile/balancer.py fills it in."""
    return {"name": None, **value} if isinstance(value, dict) else value


def _separate_retry_statuses(rule: Retries) -> Retries:
    """Move the status codes in ``on`` to ``statuses``."""
    statuses = frozenset(reason for reason in rule.on if isinstance(reason, int))
    if rule.non_idempotent and not statuses & DECLINED_STATUSES:
        remedy = "write on: [connect, reset, 429, 503]"
        raise refusal("non_idempotent applies only after 429 or 503", remedy)
    if not statuses:
        return rule
    return replace(rule, on=rule.on - statuses | {"status"}, statuses=statuses)


def _validate_discovery(rule: Discovery) -> Discovery:
    if rule.kubernetes:
        if rule != Discovery(kubernetes=rule.kubernetes, port=rule.port):
            raise refusal("kubernetes uses no DNS", "remove all keys except kubernetes and port")
        if rule.port and ":" in rule.kubernetes:
            raise refusal("the port is set twice", "remove port, or the name after the colon")
        return rule
    if not rule.name:
        remedy = "write name: app.example.com, or kubernetes: namespace/service"
        raise refusal("there is nothing to discover", remedy)
    if (rule.port == 0) != (rule.kind == "SRV"):
        raise refusal(
            "A and AAAA need a port, SRV contains one",
            "write port: 8080 for A and AAAA, none for SRV",
        )
    return rule


def _scaling_defaults(value: Any) -> Any:
    return {"min": 1, "down": {}, **value} if isinstance(value, dict) else value


def _check_scaling(rule: ScalingRule) -> ScalingRule:
    """Validate an autoscaling rule. Overlapping thresholds would add and remove servers in turn."""
    if rule.min > rule.max:
        raise refusal(f"min {rule.min} is more than max {rule.max}", "write min ≤ max")
    if rule.up == Thresholds():
        raise refusal("up has no threshold", f"write one of {', '.join(fields_of(Thresholds))}")
    for name, high, low in zip(
        fields_of(Thresholds), astuple(rule.up), astuple(rule.down), strict=True
    ):
        if high and low >= high:
            raise refusal(
                f"down.{name} is not below up.{name}", "leave room between the two: half is usual"
            )
    if bool(rule.driver.webhook) == bool(rule.driver.exec):
        remedy = "write one of webhook: URL and exec: [command, …]"
        raise refusal_at(("driver",), "a driver is a webhook or a command", remedy)
    check_authorization([rule.driver.webhook], rule.driver.token)
    return rule


Scaling = Annotated[ScalingRule, BeforeValidator(_scaling_defaults), AfterValidator(_check_scaling)]


class PoolSection(Section):
    """Servers that serve the same requests."""

    servers: Annotated[
        tuple[Annotated[ServerSection, ShortForm(_expand_server)], ...], MaxLen(SERVERS_MAX)
    ] = Field(
        (),
        description="the pool's servers, each a mapping or `host:port`; without any, `discover` finds them",
    )
    discovery: Annotated[Discovery, AfterValidator(_validate_discovery)] | None = Field(
        None,
        alias="discover",
        description="more servers, from DNS or Kubernetes: see docs/howto/servers.md",
    )
    algorithm: Annotated[
        Any,
        PlainValidator(partial(plugins.from_config, ALGORITHMS)),
        WrittenAs(ALGORITHMS),
        Hint("[algorithm](algorithms.md)"),
    ] = Field(
        "round_robin",
        validate_default=True,
        description="how a server is chosen: a name, or `{name: {options}}`",
    )
    # This precedes `health`, so that the reference lists these keys here, and not in `health.tls`.
    tls: ServerTls | None = Field(
        None, description="HTTPS to the servers, also for health checks; default: HTTP"
    )
    # This must precede `health`, whose validator reads it.
    role: Literal["primary"] | None = Field(
        None,
        description="`primary`: the check tells the primary from standbys: see docs/howto/leader.md",
    )
    health: Annotated[
        HealthCheck | None,
        PlainValidator(_parse_health),
        WrittenAs(HealthCheck, Literal["none"]),
        Hint("check, or `none`"),
    ] = Field(
        {"type": "tcp"},
        validate_default=True,
        description=(
            "how servers are checked; with `none` they always count as up; default: `{type: tcp}`"
        ),
    )
    close_on_down: bool = Field(
        False,
        description="close a server's active connections when it is marked down: see docs/reference/server-states.md",
    )
    single_active: bool = Field(
        False,
        description=(
            "only the first available server has TCP connections, and those to all others are "
            "closed: see docs/reference/tcp.md"
        ),
    )
    restart_timeout_s: Annotated[Duration, DurationRange("0s", "5m")] | None = Field(
        None,
        alias="restart_timeout",
        description=(
            "when the last server fails, the failover and the requests that it refuses wait this long "
            "for it: see docs/reference/server-states.md; default: 4.5s, or 0s with `spillover: always` "
            "or `panic: fail`"
        ),
    )
    retries: Annotated[Retries, AfterValidator(_separate_retry_statuses)] = Field(
        Retries(), description="when a request is sent again, if possible to another server"
    )
    limits: Annotated[tuple[Name, ...], Strict(False), MaxLen(LIMITS_MAX)] = Field(
        (), description="names of limits for its requests"
    )
    timeouts: RouteTimeouts = Field(
        RouteTimeouts(), description="timeouts that replace those of the balancer"
    )
    body_bytes_max: BodySize = Field(
        0,
        alias="max_body_size",
        description="a request with a larger body gets 413; default: that of the balancer",
    )
    auto_host_rewrite: bool = Field(
        False,
        description=(
            "send each server its own `host` as the Host field, instead of the client's or the "
            "route's: see docs/howto/servers.md"
        ),
    )
    virtual_hosts: bool = Field(
        False,
        description=(
            "whether its servers tell hosts apart, as an ingress does, so that one host is no way "
            "around the guards of another: see docs/reference/guards.md"
        ),
    )
    http2: bool = Field(
        False,
        description=(
            "HTTP/2 to the servers, as gRPC needs it; without `tls` it is h2c: see docs/reference/proxy.md"
        ),
    )
    proxy_protocol: Literal["v1", "v2"] | None = Field(
        None,
        description=(
            "begin each connection to a server with this PROXY protocol header: see docs/reference/tls.md"
        ),
    )
    buffer: bool | None = Field(
        None,
        description=(
            "whether the bodies of requests and responses are buffered: see "
            "docs/reference/proxy.md; default: both, but with `http2` only responses"
        ),
    )
    breaker: BreakerRule | None = Field(
        None,
        description="send no requests to a server that fails: see docs/reference/server-states.md; default: off",
    )
    panic_threshold: Percentage = Field(
        0.0,
        description="if a smaller share of the servers is available, `panic` applies; 0%: never",
    )
    panic: Literal["all", "fail"] = Field(
        "all",
        description=(
            "`all`: every server gets requests, except draining ones; `fail`: none does, and at "
            "any threshold a failed check always counts, even if the pool is busy or checks fail "
            "everywhere"
        ),
    )
    queue: Annotated[
        Queue | None,
        BeforeValidator(_parse_queue),
        WrittenAs(Queue, bool),
        Hint("mapping, or `false`"),
    ] = Field(
        Queue(),
        description=(
            "where requests wait for servers that are at their `max_connections`; `false`: they "
            "go to another region, or get 503"
        ),
    )
    stream_slots: StreamSlots = Field(
        "event_streams",
        description="which open streams count towards `max_connections`: see docs/reference/limits.md",
    )
    slow_start: SlowStart | None = Field(
        None,
        description=(
            "how the share of a new or recovered server grows, but not at the balancer's own "
            "start; default: at once"
        ),
    )
    sticky: (
        Annotated[Sticky, BeforeValidator(_without_name), AfterValidator(_validate_sticky)] | None
    ) = Field(None, description="sticky sessions: see docs/howto/sessions.md")
    connections: Connections = Field(
        Connections(), description="persistent connections of each worker to each server"
    )
    scaling: Scaling | None = Field(
        None, description="start and stop servers by load: see docs/howto/servers.md; default: off"
    )

    @property
    def can_detect_role(self) -> bool:
        """Whether its check reads a response. A standby passes one that only connects."""
        if self.health is None:
            return False
        check = self.health.check
        if isinstance(check, TcpCheck):
            return bool(check.expect)
        return not isinstance(check, TlsCheck)

    @model_validator(mode="after")
    def _agrees_with_role(self) -> PoolSection:
        if self.role is None:
            return self
        if self.health is None or not self.can_detect_role:
            message = "role: primary needs a health check that fails on a standby"
            remedy = "write one such as {type: http, path: /primary}, or a tcp check with expect"
            raise refusal_at(("role",), message, remedy)

        def conflict(*path: str, because: str) -> ValueError:
            return refusal_at(path, f"with role: primary, {because}", f"remove {path[-1]}")

        if self.health.initial != "down":
            raise conflict("health", "initial", because="a new server may be a standby")
        if self.panic_threshold:
            raise conflict("panic_threshold", because="standbys would count as failed servers")
        if "panic" in self.model_fields_set and self.panic == "all":
            raise conflict("panic", because="a standby must never get requests")
        if "close_on_down" in self.model_fields_set and not self.close_on_down:
            raise conflict("close_on_down", because="clients must leave a former primary")
        if self.scaling is not None:
            raise conflict("scaling", because="standbys would be replaced as failed servers")
        return self

    @model_validator(mode="after")
    def _agrees_with_single_active(self) -> PoolSection:
        if not self.single_active:
            return self
        is_given = self.model_fields_set
        conflicts = {
            "role": (self.role, "gslb chooses the server, and not the check"),
            "health": (self.health is None, "only a check can choose another server"),
            "algorithm": ("algorithm" in is_given, "`priority` chooses the server"),
            "breaker": (self.breaker, "all workers and nodes must choose the same server"),
            "panic_threshold": (self.panic_threshold, "the servers must never share the clients"),
            "slow_start": (self.slow_start, "a server gets all clients or none"),
            "scaling": (self.scaling, "more servers would take no load"),
            "close_on_down": (
                "close_on_down" in is_given and not self.close_on_down,
                "clients must leave a server that is down",
            ),
        }
        for key, (is_conflict, because) in conflicts.items():
            if is_conflict:
                raise refusal_at((key,), f"with single_active, {because}", f"remove {key}")
        return self

    @model_validator(mode="after")
    def _has_one_client(self) -> PoolSection:
        if self.http2 and self.proxy_protocol:
            message = (
                "a PROXY header names one client, but a connection of HTTP/2 carries the requests "
                "of many"
            )
            raise refusal(message, "remove proxy_protocol: X-Forwarded-For names the client")
        return self

    @model_validator(mode="after")
    def _has_one_source_of_names(self) -> PoolSection:
        if self.auto_host_rewrite and self.tls is not None and self.tls.sni_from_host:
            message = "the handshake would name the client's host, and the request the server's"
            remedy = "remove sni_from_host and server_name from tls: each server gets its own name"
            raise refusal_at(("auto_host_rewrite",), message, remedy)
        return self

    @model_validator(mode="after")
    def _has_servers(self) -> PoolSection:
        if not self.servers and self.discovery is None:
            remedy = "write at least one, such as servers: [10.0.0.1:8080], or discover"
            if "servers" in self.model_fields_set:
                raise refusal_at(("servers",), "is empty", remedy)
            raise refusal("this pool has no servers", remedy)
        return self
