"""The interface of health checks, and the registry that finds them by name.

A check is one file in `checks/`: a frozen dataclass whose fields are its options. It is registered
under the name that the configuration (`type`), the metrics and the documentation use. A check
describes what to send and evaluates the reply, without any I/O; `probing/runner.py` sends the
probes.
"""

import math
from dataclasses import dataclass, field
from typing import Annotated, Any, ClassVar, Protocol, Self, runtime_checkable

from annotated_types import Ge, Le

from gslb.common.plugins import Registry, require_methods
from gslb.common.text import counted
from gslb.health.load_report import LoadReport
from gslb.model.keys import IN_FILES, Internal, doc
from gslb.model.types import Count, FilePath, ShortTime, Target, Url

BODY_MAX_BYTES = 65_536  # a check sees only this much of a body
DAY_S = 86_400


@dataclass(frozen=True, slots=True)
class ProbeRequest:
    """An HTTP request without a body, to send once connected."""

    method: str
    path: str
    headers: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Exchange:
    """Bytes to send once connected.

    The reply is read until `ExchangeCheck.is_complete` returns true, or until it ends.

    Attributes:
        send: The bytes to send.
        alpn: The protocol to request if the connection uses TLS.
        udp: The request and the reply are one datagram each, without a connection.
        greeting: Nothing is sent until the server has sent these bytes.
    """

    send: bytes
    alpn: str = "http/1.1"
    udp: bool = False
    greeting: bytes = b""


@dataclass(frozen=True, slots=True)
class Handshake:
    """A TLS handshake for `server_name`; "" means the target's own name."""

    server_name: str = ""


@dataclass(frozen=True, slots=True)
class Command:
    """A program to run, with its arguments.

    Its exit status becomes the status of the reply, and its output the body.
    """

    arguments: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class PeerCertificate:
    """The certificate that a target has presented. `label` names it in alerts."""

    label: str
    expires_in_s: float
    lifetime_s: float = math.inf

    @property
    def validity(self) -> str:
        """How long it is still valid. This changes only daily, because nodes share the reason."""
        days = int(self.expires_in_s // DAY_S)
        return f"its certificate is valid for {counted(days, 'day') if days else 'less than a day'}"


@dataclass(frozen=True, slots=True)
class ProbeReply:
    """A reply that arrived in time. All fields are empty if the probe only connects.

    Attributes:
        status: The HTTP status, or the exit status of a command.
        headers: The header fields, with names in lower case.
        body: At most BODY_MAX_BYTES of the body.
        certificate: None without TLS, or if it wasn't verified.
        greeting: What arrived while an Exchange waited for its greeting. If that is missing from
            it, nothing was sent.
    """

    status: int = 0
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    certificate: PeerCertificate | None = None
    greeting: bytes = b""


ProbeAction = ProbeRequest | Exchange | Handshake | Command | None


@dataclass(frozen=True, slots=True)
class Result:
    """A check's evaluation of a reply.

    Attributes:
        ok: Whether the probe succeeded.
        reason: The reason, in one line.
        excerpt: A short, validated part of the reply. Control parses nothing else of it.
    """

    ok: bool
    reason: str
    excerpt: bytes = b""


@dataclass(frozen=True)  # without slots: see ProbeCommand
class ProbeResult:
    """The outcome of one probe.

    Attributes:
        ok: Whether the probe succeeded.
        reason: The reason, in one line.
        excerpt: See Result. None if no reply arrived.
        certificate: None without TLS, or if it wasn't verified.
        round_trip_s: The duration of the TCP handshake, if it succeeded at the first attempt.
        may_be_overload: The target accepted the connection, and then timed out or responded 503.
        has_stalled: It accepted the connection, and then used up ACCEPTED_TIMEOUT_S.
        lacks_route: This host has no route or no source address for the target, as without IPv6.
        took_s: The duration of the whole probe, which ProbeRunner measures.
        load: The load report in the response, if it has one.
    """

    ok: bool
    reason: str
    excerpt: bytes | None = None
    certificate: PeerCertificate | None = None
    round_trip_s: float | None = None
    may_be_overload: bool = False
    has_stalled: bool = False
    lacks_route: bool = False
    took_s: float = 0.0
    load: LoadReport | None = None

    @property
    def has_replied(self) -> bool:
        """Whether a reply has arrived. Even a wrong one shows that the target is reachable."""
        return self.excerpt is not None

    @property
    def failed_while_running(self) -> bool:
        """Whether the probe failed although the target is there, as when it lacks its database."""
        return not self.ok and (self.has_replied or self.may_be_overload)


class Check(Protocol):
    """A kind of health check: a frozen dataclass whose fields are its options.

    A refused connection, a timeout or a malformed reply is a failure, and never reaches `evaluate`.
    """

    name: ClassVar[str]

    def request(self) -> ProbeAction:
        """Return what the probe does, or None if it only connects.

        A check that returns an Exchange must be an ExchangeCheck.
        """

    def evaluate(self, reply: ProbeReply) -> Result:
        """Evaluate a complete reply that arrived in time."""


class ExchangeCheck(Check, Protocol):
    """A check that sends raw bytes, so that only it knows where the reply ends."""

    def is_complete(self, data: bytes) -> bool:
        """Whether `data` is the whole reply."""


@runtime_checkable
class HostCheck(Protocol):
    """A check whose request names a host. For a service, that defaults to the service's name."""

    host_option: ClassVar[str]  # the key that sets the host in the configuration

    def has_host(self) -> bool:
        """Whether that key is set."""

    def with_host(self, host: str) -> Self:
        """Return a copy that requests this host."""


@dataclass(frozen=True, slots=True)
class CheckRule:
    """How observers check a service, or a third-party load balancer.

    Keys that are not set default to `probe` in `gslb.yaml`.
    """

    __pydantic_config__ = IN_FILES

    check: Annotated[Any, Internal()] = None  # the dataclass of a registered check
    url: Annotated[
        Url | None, doc("scheme, host and port of the check, if not those of the region's `url`")
    ] = None
    ca: Annotated[
        FilePath | None, doc("PEM file of the CAs that verify the server's certificate")
    ] = None
    verify: Annotated[bool, doc("false: accept any certificate")] = True
    address: Annotated[
        Target | None,
        doc("for a region: the address or host name to check instead of each of its `targets`"),
    ] = None
    invert: Annotated[
        bool, doc("true: a success counts as a failure, and any failure as a success")
    ] = False
    interval_s: Annotated[ShortTime | None, doc("time between two checks of an address")] = None
    timeout_s: Annotated[
        ShortTime | None, doc("a check without a complete response after this time fails")
    ] = None
    rise: Annotated[Count | None, doc("consecutive successful checks that mark it up")] = None
    fall: Annotated[Count | None, doc("failed checks that mark it down")] = None
    rise_max: Annotated[
        Annotated[int, Ge(1), Le(1000)] | None,
        doc("the largest value that `rise` grows to while it flaps; default: 8 times `rise`"),
    ] = None


def _verify(check: Check) -> None:
    require_methods(check, [Check.request, Check.evaluate])
    hash(check)  # equal probes are sent once
    action: object = check.request()
    if not isinstance(action, ProbeAction):
        raise TypeError("`request` must return a ProbeAction")
    if isinstance(action, Exchange):
        require_methods(check, [ExchangeCheck.is_complete])


CHECKS: Registry[Any] = Registry("check", "gslb.health.checks", verify=_verify)
