"""The schema of alerts: rules and receivers. See docs/howto/alerts.md."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import Annotated, Any, Literal

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import AfterValidator, Field, Strict, model_validator

from gslb.model.alerts import RECEIVERS_MAX, AlertLevel, AlertRule
from gslb.model.keys import CommandLine, Hint, Section, doc, refusal
from gslb.model.types import (
    PORT_MAX,
    FilePath,
    HookUrl,
    LongTime,
    Name,
    PositiveShare,
    Secret,
    SlackUrl,
    WebhookUrl,
    Word,
    check_authorization,
    server_host,
)
from gslb.model.units import Share, ShareRange, format_duration, host_port, split_host_port

RECIPIENTS_MAX = 32
ALERTMANAGERS_MAX = 8
PAGERDUTY = "https://events.pagerduty.com/v2/enqueue"


def _validate_mailbox(text: str) -> str:
    local, at, domain = text.partition("@")
    if not (
        at
        and local
        and domain
        and text.isascii()
        and text.isprintable()
        and not set(" <>,;\"'") & set(text)
    ):
        raise refusal(f"{text!r} is not a mail address", "write ops@example.com")
    return text


def _validate_mail_server(text: str) -> str:
    with suppress(ValueError):
        host, port = split_host_port(text)
        if 0 < port <= PORT_MAX:
            return host_port(server_host(host), port)
    raise refusal(f"{text!r} is not a mail server", "write host:port, such as smtp.example.com:587")


Mailbox = Annotated[str, AfterValidator(_validate_mailbox), Hint("mail address")]
Alertmanagers = Annotated[
    tuple[WebhookUrl, ...],
    Strict(False),
    MinLen(1),
    MaxLen(ALERTMANAGERS_MAX),
    Hint("URL or secret, or a list of them"),
]


# Receivers


class EmailSection(Section):
    """Notification by mail."""

    server: Annotated[str, AfterValidator(_validate_mail_server), Hint("host:port")] = Field(
        description="the SMTP server"
    )
    tls: Literal["starttls", "tls", "none"] = Field(
        "starttls", description="how the connection is secured"
    )
    user: str | None = Field(
        None, description="user name for the login; without it there is no login"
    )
    password: Secret = Field(None, repr=False, description="password for the login")
    sender: Mailbox = Field(description="the sender's address")
    to: Annotated[tuple[Mailbox, ...], MinLen(1), MaxLen(RECIPIENTS_MAX)] = Field(
        description="the recipients' addresses"
    )


class ReceiverSection(Section):
    """A receiver of notifications.

    A receiver has exactly one of `webhook`, `exec`, `email`, `slack`, `pagerduty` and
    `alertmanager`.
    """

    webhook: WebhookUrl | None = Field(
        None, repr=False, description="URL that gets a POST request with a JSON body"
    )
    token: Secret = Field(None, repr=False, description="sent in the field `Authorization: Bearer`")
    ca: FilePath | None = Field(
        None,
        description="PEM file of the CAs for verifying the receiver; default: the system's",
    )
    exec: Annotated[tuple[Word, ...], CommandLine(), MinLen(1), MaxLen(64)] | None = Field(
        None,
        description=(
            "a command with its arguments, run without a shell; the JSON is on its standard input"
        ),
    )
    email: EmailSection | None = Field(None, description="notification by mail")
    slack: SlackUrl = Field(None, repr=False, description="the URL of an incoming webhook of Slack")
    pagerduty: Secret = Field(
        None, repr=False, description="the integration key of a PagerDuty service (Events API v2)"
    )
    pagerduty_url: HookUrl = Field(
        PAGERDUTY,
        description="PagerDuty's address; in the EU `https://events.eu.pagerduty.com/v2/enqueue`",
    )
    alertmanager: Alertmanagers | None = Field(
        None,
        repr=False,
        description=(
            "the URL of a Prometheus Alertmanager, such as `http://192.0.2.9:9093`; for a "
            "cluster, the URLs of all members"
        ),
    )
    level: AlertLevel | None = Field(
        None, description="gets only alerts of this level; default: both"
    )

    @model_validator(mode="after")
    def _has_one_channel(self) -> ReceiverSection:
        channels = (
            self.webhook,
            self.exec,
            self.email,
            self.slack,
            self.pagerduty,
            self.alertmanager,
        )
        if sum(channel is not None for channel in channels) != 1:
            remedy = "write one of webhook, exec, email, slack, pagerduty and alertmanager"
            raise refusal("a receiver needs exactly one way to send", remedy)
        check_authorization(self.alertmanager or [self.webhook or ""], self.token)
        return self


# Rules


@dataclass(frozen=True, slots=True)
class ErrorRateRule(AlertRule):
    """Too many requests to a pool fail: 5xx, a client that gives up, or no TCP server."""

    above: Annotated[
        Share, ShareRange("0.1%", "100%"), doc("share of the requests within a minute")
    ] = 0.05
    requests: Annotated[
        float,
        Ge(0),
        Le(1e6),
        doc("requests a second; a pool with fewer is judged over two minutes"),
    ] = 1.0


@dataclass(frozen=True, slots=True)
class LatencyRule(AlertRule):
    """Too many requests to a pool have no first byte after their route's `timeouts.slow`."""

    # As for failures: a nightly job may account for 1 % of the requests.
    above: Annotated[
        Share, ShareRange("0.1%", "100%"), doc("share of the requests within a minute")
    ] = 0.05


@dataclass(frozen=True, slots=True)
class ExpiryRule(AlertRule):
    """A certificate expires soon: a listener's, or one that a health check has seen."""

    days: Annotated[int, Ge(1), Le(365), doc("fires if fewer days are left")] = 14


@dataclass(frozen=True, slots=True)
class CapacityRule(AlertRule):
    """Too little capacity is left, in a region (reported by its nodes) or overall (by edges)."""

    below: Annotated[
        PositiveShare, doc("share of the servers' weights, or of the regions' capacity")
    ] = 0.5


# Each default of `for` outlasts the conditions that resolve by themselves: a paused virtual machine
# and a flushed Redis (10 s), the errors of a restart (20 s), a failover and the start of
# servers (30 s), the cold caches of a new server (5 min), and a rolling deploy (20 min).
# tests/unit/control/test_calm_week.py shows that a calm week pages nobody.
class RulesSection(Section):
    """All alert rules with their defaults."""

    region_down: AlertRule = Field(
        AlertRule(for_s=10.0, level="page"),
        description="a region is down. For a download mirror, it is a ticket while two others can replace it",
    )
    region_degraded: AlertRule = Field(
        AlertRule(for_s=30.0),
        description=(
            "a pool sends clients to other regions, because it is slow, fails requests or is at "
            "its `capacity`. In the first two cases, it pages if less than half of them stay"
        ),
    )
    service_down: AlertRule = Field(
        AlertRule(for_s=10.0),
        description=(
            "a service is down in a region that is up, or has no region for some clients. It pages "
            "if the service has at most one region left, a `fence` has none, or only regions that "
            "are held for manual `failback` are left. With such a failback, the loss of a pool pages, too"
        ),
    )
    region_held: AlertRule = Field(
        AlertRule(for_s=0.0, level="page"),
        description="the clients of a region with a manual `failback` were moved, and won't return by themselves",
    )
    no_leader: AlertRule = Field(
        AlertRule(for_s=10.0, level="page"),
        description="a service with the policy `leader`, or a pool with `role: primary`, has no primary",
    )
    several_leaders: AlertRule = Field(
        AlertRule(for_s=5.0, level="page"),
        description=("such a service or pool has several primaries: split brain"),
    )
    address_down: AlertRule = Field(
        AlertRule(for_s=10.0),
        description="an address of a region or a service is down, while others are up",
    )
    health_uncertain: AlertRule = Field(
        AlertRule(for_s=30.0),
        description="observers disagree about a region, or none has a fresh view of it",
    )
    override_stale: AlertRule = Field(
        AlertRule(for_s=60.0),
        description=(
            "an override keeps something up although its check fails, or has no expiry and is "
            "older than a day, or a recovered region is held for manual `failback`"
        ),
    )
    servers_down: AlertRule = Field(
        AlertRule(for_s=300.0),
        description=(
            "servers of a pool fail their health checks for longer than a rolling deploy takes. "
            "It pages if too few are left (`capacity_short`)"
        ),
    )
    check_redirected: AlertRule = Field(
        AlertRule(for_s=300.0),
        description="a pool's health check has no `expect`, and is redirected to its URL over HTTPS",
    )
    standby_down: AlertRule = Field(
        AlertRule(for_s=300.0),
        description="a pool with `role: primary` has a primary, but another server doesn't respond",
    )
    discovery_failing: AlertRule = Field(
        AlertRule(for_s=300.0), description="the discovery of a pool's servers keeps failing"
    )
    load_reports_missing: AlertRule = Field(
        AlertRule(for_s=300.0),
        description="a pool with the algorithm `resource` serves requests, but fewer than two servers report a load",
    )
    node_unreachable: AlertRule = Field(
        AlertRule(for_s=10.0),
        description=(
            "a node crashed or lost its network: its reports ended without a shutdown notice. It "
            "pages if at most one edge is left, or at most one node of the only region"
        ),
    )
    node_missing: AlertRule = Field(
        AlertRule(for_s=300.0),
        description=(
            "an edge or a node of a region isn't running: it never started, or has been stopped "
            "for longer than a reboot takes. It pages if no edge is left"
        ),
    )
    name_server_unreachable: AlertRule = Field(
        AlertRule(for_s=10.0),
        description=(
            "a name server doesn't answer most of the nodes that query it. It pages if at most "
            "one is left"
        ),
    )
    node_differs: AlertRule = Field(
        AlertRule(for_s=600.0),
        description=(
            "a node's settings, keys, GeoIP data or version differ for longer than a "
            "rollout takes. A different cookie key pages, since clients are logged out"
        ),
    )
    resource_shortage: AlertRule = Field(
        AlertRule(for_s=60.0),
        description=(
            "file descriptors, disk or memory of a node are nearly used up, or it can't write to "
            "its state directory"
        ),
    )
    host_overloaded: AlertRule = Field(
        AlertRule(for_s=60.0),
        description=(
            "a node gets so little CPU time that its timers are late. The timeouts that follow "
            "from this are not reported separately"
        ),
    )
    edge_overloaded: AlertRule = Field(
        AlertRule(for_s=30.0),
        description="an edge gets more queries or requests than its workers or its limits allow",
    )
    redirect_loop: AlertRule = Field(
        AlertRule(for_s=0.0),
        description="a server redirects to the name from which the front door redirects to it",
    )
    host_refused: AlertRule = Field(
        AlertRule(for_s=120.0),
        description="the front door may forward requests to an external region that refuses their Host",
    )
    stream_buffered: AlertRule = Field(
        AlertRule(for_s=0.0),
        description="uploads that may be streams are buffered, and `buffer` isn't set",
    )
    streams_blocking: AlertRule = Field(
        AlertRule(for_s=15.0),
        description="the checks of a server time out while streams may occupy its workers",
    )
    streams_refused: AlertRule = Field(
        AlertRule(for_s=0.0),
        description="event streams or WebSockets are refused, because they hold too many slots",
    )
    mass_failure: AlertRule = Field(
        AlertRule(for_s=10.0, level="page"),
        description="regions keep their state, because all fail at once",
    )
    target_unresolved: AlertRule = Field(
        AlertRule(for_s=60.0),
        description=(
            "the target of a region or of an ALIAS record can't be resolved. It pages if the "
            "record has no address"
        ),
    )
    dnssec_failed: AlertRule = Field(
        AlertRule(for_s=60.0),
        description=(
            "an edge can't sign a zone or use its key files. It pages if changes are not served, "
            "or if signatures are missing or expire within 14 days"
        ),
    )
    store_unreachable: AlertRule = Field(
        AlertRule(for_s=30.0), description="a Redis server of the shared store can't be reached"
    )
    store_distant: AlertRule = Field(
        AlertRule(for_s=300.0),
        description="a region's Redis is too far away for sessions by key or shared rate limits",
    )
    invalid_signature: AlertRule = Field(
        AlertRule(for_s=10.0),
        description=(
            "nodes ignore values in the shared store, because they are signed with other keys"
        ),
    )
    clock_skew: AlertRule = Field(
        AlertRule(), description="a node's clock differs by more than 10 s from those of the others"
    )
    # The problem outlasts the last failure by 10 s, so its page ends within a minute.
    error_rate: ErrorRateRule = Field(
        ErrorRateRule(for_s=20.0, keep_s=45.0, level="page"),
        description="too many requests to a pool fail: 5xx, a client that gives up, or no TCP server",
    )
    latency: LatencyRule = Field(
        LatencyRule(for_s=60.0, level="page"),
        description="too many requests to a pool have no first byte after `timeouts.slow`",
    )
    pool_overloaded: AlertRule = Field(
        AlertRule(for_s=30.0, keep_s=60.0),
        description="a pool gets more requests than its servers can answer",
    )
    # After a restart, a node needs half a minute to detect the slow server again.
    server_slow: AlertRule = Field(
        AlertRule(for_s=300.0, keep_s=60.0),
        description=(
            "a server takes much longer than the others of its pool, also after its caches should "
            "be warm"
        ),
    )
    server_failing: AlertRule = Field(
        AlertRule(for_s=30.0, keep_s=60.0),
        description=(
            "a server fails more requests than the others of its pool, also if retries hide it"
        ),
    )
    watcher_down: AlertRule = Field(
        AlertRule(for_s=60.0, level="page"),
        description="no watcher of a Kubernetes region reports, or none can read its cluster",
    )
    claims_unready: AlertRule = Field(
        AlertRule(for_s=300.0),
        description="a claimed name has no ready endpoint in any region",
    )
    claims_invalid: AlertRule = Field(
        AlertRule(for_s=60.0),
        description=(
            "a Kubernetes namespace claims names that it may not claim, too many, or the same as "
            "another one"
        ),
    )
    delegation: AlertRule = Field(
        AlertRule(for_s=90.0),  # longer than the time to the next query, which must confirm it
        description=(
            "a zone's NS or glue records in the parent zone have become wrong; a page if they lead "
            "to none of its name servers"
        ),
    )
    dnssec_ds: AlertRule = Field(
        AlertRule(level="page"),
        description="the parent zone has DS records for a zone, but none matches a key of an edge",
    )
    certificate_renewal: ExpiryRule = Field(
        ExpiryRule(for_s=600.0),
        description=(
            "a certificate expires soon, or can't be obtained. It pages if it has expired; for an "
            "automatic certificate, shortly before that"
        ),
    )
    capacity_short: CapacityRule = Field(
        CapacityRule(for_s=15.0),
        description=(
            "too little capacity is left: of a region's servers or targets, or of all regions "
            "together. The last two page"
        ),
    )
    flapping: AlertRule = Field(
        AlertRule(), description="a region or a server changes its state too often"
    )
    config_refused: AlertRule = Field(
        AlertRule(), description="a new configuration or GeoIP database was refused"
    )
    geo_database_old: AlertRule = Field(
        AlertRule(), description="an edge's GeoIP database is more than a year old"
    )
    scaling_suspended: AlertRule = Field(
        AlertRule(for_s=30.0),
        description="autoscaling is suspended, because a health check or a driver seems faulty",
    )
    receiver_failing: AlertRule = Field(
        AlertRule(for_s=60.0), description="no node could deliver the last alert to a receiver"
    )
    process_failed: AlertRule = Field(
        AlertRule(for_s=10.0),
        description=(
            "a process or a task of a node failed in the last ten minutes. It pages while a worker "
            "hangs or uses an outdated state"
        ),
    )

    @model_validator(mode="before")
    @classmethod
    def _with_defaults(cls, value: Any) -> Any:
        """Complete each partly configured rule with that rule's own defaults."""
        if not isinstance(value, dict):
            return value
        filled = dict(value)
        for name, field in cls.model_fields.items():
            if isinstance(value.get(name), dict):
                defaults = {
                    "for": format_duration(field.default.for_s),
                    "keep": format_duration(field.default.keep_s),
                    "level": field.default.level,
                }
                filled[name] = defaults | value[name]
        return filled


class AlertsSection(Section):
    """Alert rules and receivers: see docs/howto/alerts.md."""

    receivers: Annotated[dict[Name, ReceiverSection], MaxLen(RECEIVERS_MAX)] = Field(
        {},
        description=(
            "the receivers of notifications; without any, alerts appear only in `gslb alerts`, "
            "the status and the metrics"
        ),
    )
    rules: RulesSection = Field(RulesSection(), description="the alert rules")
    repeat: LongTime = Field(
        14_400.0, description="time between two notifications of an alert that still fires"
    )
