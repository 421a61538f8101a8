"""The names of the alert rules, and their common settings. config/schema/alerts.py has their table."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Literal

from gslb.model.keys import doc
from gslb.model.units import Duration, DurationRange

RECEIVERS_MAX = 32

KnownRuleName = Literal[
    "region_down", "region_degraded", "service_down", "region_held", "no_leader", "several_leaders",
    "address_down", "health_uncertain", "override_stale", "servers_down", "check_redirected",
    "standby_down", "discovery_failing", "discovery_rotating", "load_reports_missing",
    "node_unreachable", "node_missing", "name_server_unreachable", "node_differs",
    "witness_failing", "resource_shortage", "host_overloaded",
    "edge_overloaded", "redirect_loop", "host_refused", "stream_buffered", "streams_blocking",
    "streams_refused", "mass_failure", "target_unresolved", "dnssec_failed", "store_unreachable",
    "store_distant", "invalid_signature", "clock_skew", "error_rate", "latency", "pool_overloaded",
    "server_slow", "server_failing", "watcher_down", "claims_unready", "claims_invalid",
    "delegation", "dnssec_ds", "certificate_renewal", "capacity_short", "flapping",
    "config_refused", "geo_database_old", "scaling_suspended", "receiver_failing", "process_failed",
    "password_file", "sign_on_open", "tracing_failing", "domain_conflict",
]  # fmt: skip
# mypy checks the names in our code. At run time, a name may come from another version of gslb, and
# must not make a whole report, response or file invalid.
if TYPE_CHECKING:
    RuleName = KnownRuleName
else:
    RuleName = str

AlertLevel = Literal["page", "ticket"]
Wait = Annotated[Duration, DurationRange("0s", "7d")]


@dataclass(frozen=True, slots=True)
class AlertRule:
    """When a problem becomes an alert, and how urgent it is.

    All rules have these keys, and some have more. The defaults of `for` and `level` are listed
    above.
    """

    for_s: Annotated[Wait, doc("how long the condition must hold before the alert fires")] = 0.0
    keep_s: Annotated[
        Wait, doc("how long the condition must be false before the alert is resolved")
    ] = 30.0
    level: Annotated[
        AlertLevel,
        doc(
            "`page` if clients are affected or the next fault would affect them; a `ticket` can "
            "wait"
        ),
    ] = "ticket"
    enabled: Annotated[bool, doc("false disables the rule")] = True
