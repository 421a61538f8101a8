"""The schema of alerts: rules and receivers. See docs/howto/alerts.md."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Annotated, Any, Literal, Self, get_args

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import AfterValidator, Field, Strict, model_validator

from gslb.model.alerts import RECEIVERS_MAX, AlertLevel, AlertRule, KnownRuleName, RuleName
from gslb.model.builtin_limits import BuiltinLimit
from gslb.model.keys import CommandLine, Hint, Section, doc, fields_of, refusal
from gslb.model.problems import Aspect
from gslb.model.types import (
    PORT_MAX,
    ExactSecret,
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
    password: ExactSecret = Field(None, repr=False, description="password for the login")
    sender: Mailbox = Field(description="the sender's address")
    to: Annotated[tuple[Mailbox, ...], MinLen(1), MaxLen(RECIPIENTS_MAX)] = Field(
        description="the recipients' addresses"
    )


class ReceiverSection(Section):
    """A receiver of notifications.

    A receiver has exactly one of `webhook`, `exec`, `email`, `slack`, `teams`, `pagerduty` and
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
    teams: SlackUrl = Field(
        None, repr=False, description="the URL of a webhook of Microsoft Teams, from its Workflows"
    )
    pagerduty: ExactSecret = Field(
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
            self.teams,
            self.pagerduty,
            self.alertmanager,
        )
        if sum(channel is not None for channel in channels) != 1:
            remedy = "write one of webhook, exec, email, slack, teams, pagerduty and alertmanager"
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

    days: Annotated[
        int,
        Ge(1),
        Le(365),
        doc("fires if fewer days are left; for a lifetime below 89 days, only in its last quarter"),
    ] = 14


@dataclass(frozen=True, slots=True)
class CapacityRule(AlertRule):
    """Too little capacity is left, in a region (reported by its nodes) or overall (by edges)."""

    below: Annotated[
        PositiveShare, doc("share of the servers' weights, or of the regions' capacity")
    ] = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleTraits:
    """How the problems of a rule are treated, apart from what the configuration can change.

    Attributes:
        in_down_region: It is a symptom if its region is down. A "reason" is also given as the cause.
        reason_aspect: Only its problems with this `Subject.aspect` are such a "reason".
        elsewhere: It is also a symptom outside that region, if it began at about the same time: its
            subject is at the "same_site", or waits for the "failover". See symptoms.py.
        is_timeout: It is a symptom of `host_overloaded` if only overloaded nodes see it.
        symptom: The rule whose problems it explains, within the same pool, region or node.
        successor: The rule that takes over the same fault. Its problem keeps this alert firing.
        moves_clients: Clients leave its region. The history joins the problems that follow with it.
        measures_requests: It says how requests fare, but not why. It pages in a drained region, too.
        fails_requests: It is `error_rate`, or is shown in its place, so it says why clients stay.
        in_impact: The first line of the status describes it with newer figures. If it is only an
            "effect", it is never named as the cause.
        command: The command that is suggested for it, instead of `gslb history`.
        spares_mirrors: It is only a ticket for a download mirror that others can replace.
        blocks_drills: Even its ticket refuses a drill: the server that should remain may be the dead one.
        is_daily: One request can open its ticket, so it is sent at most once a day for the cluster.
        daily_aspect: The same, but only for the problems with this `Subject.aspect`.
    """

    in_down_region: Literal["symptom", "reason"] | None = None
    reason_aspect: Aspect | None = None
    elsewhere: Literal["same_site", "failover"] | None = None
    is_timeout: bool = False
    symptom: RuleName | None = None
    successor: RuleName | None = None
    moves_clients: bool = False
    measures_requests: bool = False
    fails_requests: bool = False
    in_impact: Literal["effect", "cause"] | None = None
    command: Literal["domains", "drain", "servers", "servers scaling", "zone claims"] | None = None
    spares_mirrors: bool = False
    blocks_drills: bool = False
    is_daily: bool = False
    daily_aspect: str | None = None


_ORDINARY = RuleTraits()


def _row(defaults: AlertRule, fires_if: str, traits: RuleTraits = _ORDINARY) -> Any:
    field: Any = Field(defaults, description=fires_if)
    field.metadata.append(traits)  # as `Annotated` would, in which mypy checks nothing
    return field


# Each default of `for` outlasts the conditions that resolve by themselves: a paused virtual machine
# and a flushed Redis (10 s), the errors of a restart (20 s), a failover and the start of
# servers (30 s), the cold caches of a new server (5 min), and a rolling deploy (20 min).
# tests/unit/control/test_calm_week.py shows that a calm week pages nobody.
class RulesSection(Section):
    """All alert rules with their defaults."""

    region_down: AlertRule = _row(
        AlertRule(for_s=10.0, level="page"),
        "a region is down. For a download mirror, it is a ticket while two others can replace it",
        RuleTraits(successor="override_stale", moves_clients=True, spares_mirrors=True),
    )
    region_degraded: AlertRule = _row(
        AlertRule(for_s=30.0),
        "a pool sends clients to other regions, because it is slow, fails requests or is at "
        "its `capacity`. In the first two cases, it pages if less than half of them stay",
        RuleTraits(in_down_region="symptom", symptom="error_rate", moves_clients=True,
                   fails_requests=True, in_impact="effect"),
    )  # fmt: skip
    service_down: AlertRule = _row(
        AlertRule(for_s=10.0),
        "a service is down in a region that is up, or has no region for some clients. It pages "
        "if the service has at most one region left, a `fence` has none, or only regions that "
        "are held for manual `failback` are left. With such a failback, the loss of a pool pages, too",
        RuleTraits(in_down_region="symptom"),
    )
    region_held: AlertRule = _row(
        AlertRule(for_s=0.0, level="page"),
        "the clients of a region with a manual `failback` were moved, and won't return by themselves",
    )
    no_leader: AlertRule = _row(
        AlertRule(for_s=10.0, level="page"),
        "a service with the policy `leader`, or a pool with `role: primary`, has no primary",
        RuleTraits(elsewhere="failover", symptom="error_rate", command="servers"),
    )
    several_leaders: AlertRule = _row(
        AlertRule(for_s=5.0, level="page"),
        "such a service or pool has several primaries: split brain",
        RuleTraits(command="servers"),
    )
    address_down: AlertRule = _row(
        AlertRule(for_s=10.0),
        "an address of a region or a service is down, while others are up",
        RuleTraits(in_down_region="symptom", spares_mirrors=True),
    )
    health_uncertain: AlertRule = _row(
        AlertRule(for_s=30.0),
        "observers disagree about a region, or none has a fresh view of it",
        RuleTraits(reason_aspect=Aspect.NAT, elsewhere="failover", is_timeout=True),
    )
    override_stale: AlertRule = _row(
        AlertRule(for_s=60.0),
        "an override keeps something up although its check fails, or has no expiry and is "
        "older than a day, or a recovered region is held for manual `failback`",
    )
    servers_down: AlertRule = _row(
        AlertRule(for_s=300.0),
        "servers of a pool fail their health checks for longer than a rolling deploy takes. "
        "It pages if too few are left (`capacity_short`)",
        RuleTraits(in_down_region="reason", symptom="capacity_short", command="servers"),
    )
    check_redirected: AlertRule = _row(
        AlertRule(for_s=300.0),
        "a pool's health check has no `expect`, and is redirected to its URL over HTTPS",
    )
    standby_down: AlertRule = _row(
        AlertRule(for_s=300.0),
        "a pool with `role: primary` has a primary, but another server doesn't respond",
        RuleTraits(in_down_region="symptom", command="servers"),
    )
    discovery_failing: AlertRule = _row(
        AlertRule(for_s=300.0), "the discovery of a pool's servers keeps failing"
    )
    discovery_rotating: AlertRule = _row(
        AlertRule(for_s=300.0), "each DNS answer for a pool has another part of its servers"
    )
    load_reports_missing: AlertRule = _row(
        AlertRule(for_s=300.0),
        "a pool with the algorithm `resource` serves requests, but fewer than two servers report a load",
    )
    node_unreachable: AlertRule = _row(
        AlertRule(for_s=10.0),
        "a node crashed or lost its network: its reports ended without a shutdown notice. It "
        "pages if at most one edge is left, or at most one node of the only region",
        RuleTraits(in_down_region="symptom", elsewhere="same_site", is_timeout=True,
                   symptom="name_server_unreachable", successor="node_missing"),
    )  # fmt: skip
    node_missing: AlertRule = _row(
        AlertRule(for_s=300.0),
        "an edge or a node of a region isn't running: it never started, or has been stopped "
        "for longer than a reboot takes. It pages if no edge is left",
        RuleTraits(in_down_region="reason", is_timeout=True, symptom="name_server_unreachable"),
    )
    name_server_unreachable: AlertRule = _row(
        AlertRule(for_s=10.0),
        "a name server doesn't answer most of the nodes that query it. It pages if at most one is left",
        RuleTraits(elsewhere="same_site", is_timeout=True, blocks_drills=True),
    )
    witness_failing: AlertRule = _row(
        AlertRule(for_s=300.0),
        "a resolver in `probe.witnesses` doesn't answer, or can't reach an edge",
        RuleTraits(is_timeout=True),
    )
    node_differs: AlertRule = _row(
        AlertRule(for_s=600.0),
        "a node's settings, keys, password files, GeoIP data or version differ for longer than "
        "a rollout takes. A different cookie key pages, since clients are logged out",
    )
    resource_shortage: AlertRule = _row(
        AlertRule(for_s=60.0),
        "file descriptors, disk or memory of a node are nearly used up, or it can't write to its state directory",
        RuleTraits(daily_aspect=BuiltinLimit.BUFFER_DISK.label),
    )
    host_overloaded: AlertRule = _row(
        AlertRule(for_s=60.0),
        "a node gets so little CPU time that its timers are late. The timeouts that follow "
        "from this are not reported separately",
        RuleTraits(in_down_region="reason", symptom="name_server_unreachable"),
    )
    edge_overloaded: AlertRule = _row(
        AlertRule(for_s=30.0),
        "an edge gets more queries or requests than its workers or its limits allow",
    )
    redirect_loop: AlertRule = _row(
        AlertRule(for_s=0.0),
        "a server redirects to the name from which the front door redirects to it",
        RuleTraits(is_daily=True),
    )
    host_refused: AlertRule = _row(
        AlertRule(for_s=120.0),
        "the front door may forward requests to an external region that refuses their Host",
    )
    stream_buffered: AlertRule = _row(
        AlertRule(for_s=0.0),
        "uploads that may be streams are buffered, and `buffer` isn't set",
        RuleTraits(is_daily=True),
    )
    streams_blocking: AlertRule = _row(
        AlertRule(for_s=15.0),
        "the checks of a server time out while streams may occupy its workers",
        RuleTraits(is_daily=True),
    )
    streams_refused: AlertRule = _row(
        AlertRule(for_s=0.0),
        "event streams or WebSockets are refused, because they hold too many slots",
        RuleTraits(is_daily=True),
    )
    mass_failure: AlertRule = _row(
        AlertRule(for_s=10.0, level="page"),
        "regions keep their clients, because all fail at once, or the loss of a primary isn't proven",
        RuleTraits(is_timeout=True),
    )
    target_unresolved: AlertRule = _row(
        AlertRule(for_s=60.0),
        "the target of a region or of an ALIAS record can't be resolved. It pages if the record has no address",
    )
    dnssec_failed: AlertRule = _row(
        AlertRule(for_s=60.0),
        "an edge can't sign a zone or use its key files. It pages if changes are not served, "
        "or if signatures are missing or expire within 14 days",
    )
    store_unreachable: AlertRule = _row(
        AlertRule(for_s=30.0),
        "a Redis server of the shared store can't be reached",
        RuleTraits(elsewhere="same_site", is_timeout=True, blocks_drills=True),
    )
    store_distant: AlertRule = _row(
        AlertRule(for_s=300.0),
        "a region's Redis is too far away for sessions by key or shared rate limits",
        RuleTraits(is_timeout=True),
    )
    invalid_signature: AlertRule = _row(
        AlertRule(for_s=10.0),
        "nodes ignore values in the shared store, because they are signed with other keys",
    )
    clock_skew: AlertRule = _row(
        AlertRule(), "a node's clock differs by more than 10 s from those of the others"
    )
    # The problem outlasts the last failure by 10 s, so its page ends within a minute.
    error_rate: ErrorRateRule = _row(
        ErrorRateRule(for_s=20.0, keep_s=45.0, level="page"),
        "too many requests to a pool fail: 5xx, a client that gives up, or no TCP server",
        RuleTraits(in_down_region="symptom", elsewhere="failover", measures_requests=True,
                   fails_requests=True, in_impact="effect", command="servers"),
    )  # fmt: skip
    latency: LatencyRule = _row(
        LatencyRule(for_s=60.0, level="page"),
        "too many requests to a pool have no first byte after `timeouts.slow`",
        RuleTraits(in_down_region="symptom", elsewhere="failover", is_timeout=True,
                   measures_requests=True, in_impact="effect", command="servers"),
    )  # fmt: skip
    pool_overloaded: AlertRule = _row(
        AlertRule(for_s=30.0, keep_s=60.0),
        "a pool gets more requests than its servers can answer",
        RuleTraits(in_down_region="reason", fails_requests=True, in_impact="cause",
                   command="servers"),
    )  # fmt: skip
    # After a restart, a node needs half a minute to detect the slow server again.
    server_slow: AlertRule = _row(
        AlertRule(for_s=300.0, keep_s=60.0),
        "a server takes much longer than the others of its pool, also after its caches should be warm",
        RuleTraits(in_down_region="symptom", symptom="latency", command="drain"),
    )
    server_failing: AlertRule = _row(
        AlertRule(for_s=30.0, keep_s=60.0),
        "a server fails more requests than the others of its pool, also if retries hide it",
        RuleTraits(in_down_region="symptom", symptom="error_rate", fails_requests=True,
                   command="drain"),
    )  # fmt: skip
    watcher_down: AlertRule = _row(
        AlertRule(for_s=60.0, level="page"),
        "no watcher of a Kubernetes region reports, or none can read its cluster",
        RuleTraits(in_down_region="symptom"),
    )
    claims_unready: AlertRule = _row(
        AlertRule(for_s=300.0),
        "a claimed name has no ready endpoint in any region",
        RuleTraits(command="zone claims"),
    )
    claims_invalid: AlertRule = _row(
        AlertRule(for_s=60.0),
        "a Kubernetes namespace claims names that it may not claim, too many, or the same as another one",
        RuleTraits(command="zone claims"),
    )
    delegation: AlertRule = _row(
        AlertRule(for_s=90.0),  # longer than the time to the next query, which must confirm it
        "a zone's NS or glue records in the parent zone have become wrong; a page if they lead "
        "to none of its name servers",
    )
    dnssec_ds: AlertRule = _row(
        AlertRule(level="page"),
        "the parent zone has DS records for a zone, but none matches a key of an edge",
    )
    certificate_renewal: ExpiryRule = _row(
        ExpiryRule(for_s=600.0),
        "a certificate expires soon, or can't be obtained. It pages if it has expired; for an "
        "automatic or short-lived certificate, shortly before that",
    )
    domain_conflict: AlertRule = _row(
        AlertRule(for_s=600.0),
        "customers' domains aren't served, because the configuration covers their names, or their "
        "service takes no domains",
        RuleTraits(command="domains"),
    )
    password_file: AlertRule = _row(
        AlertRule(for_s=30.0),
        "a password file has a bad line; a page if it can't be read, or has no good line",
    )
    sign_on_open: AlertRule = _row(
        AlertRule(), "the sign-on service of `auth.forward` admits a request without a login"
    )
    tracing_failing: AlertRule = _row(AlertRule(for_s=300.0), "a node can't export its spans")
    capacity_short: CapacityRule = _row(
        CapacityRule(for_s=15.0),
        "too little capacity is left: of a region's servers or targets, or of all regions together. The last two page",
        RuleTraits(in_down_region="symptom", command="servers", spares_mirrors=True),
    )
    flapping: AlertRule = _row(AlertRule(), "a region or a server changes its state too often")
    config_refused: AlertRule = _row(
        AlertRule(), "a new configuration or GeoIP database was refused"
    )
    geo_database_old: AlertRule = _row(
        AlertRule(), "an edge's GeoIP database is more than a year old"
    )
    scaling_suspended: AlertRule = _row(
        AlertRule(for_s=30.0),
        "autoscaling is suspended, because a health check or a driver seems faulty",
        RuleTraits(command="servers scaling"),
    )
    receiver_failing: AlertRule = _row(
        AlertRule(for_s=60.0), "no node could deliver the last alert to a receiver"
    )
    process_failed: AlertRule = _row(
        AlertRule(for_s=10.0),
        "a process or a task of a node failed in the last ten minutes. It pages while a worker "
        "hangs or uses an outdated state",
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

    def __deepcopy__(self, memo: dict[int, Any] | None = None) -> Self:
        """The rules are immutable. Pydantic would copy them all for each default of `alerts`."""
        return self


_TRAITS: dict[str, RuleTraits] = {
    key: row.metadata[0] for key, row in fields_of(RulesSection).items()
}
if _unmatched := _TRAITS.keys() ^ get_args(KnownRuleName):
    raise TypeError(f"RulesSection and KnownRuleName differ in {_unmatched}")


def traits_of(rule: RuleName) -> RuleTraits:
    """Return the traits of a rule. One that only another version knows has none."""
    return _TRAITS.get(rule, _ORDINARY)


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
