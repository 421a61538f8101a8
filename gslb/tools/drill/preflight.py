"""Runs the checks before a live drill. They change nothing, and are all that `--dry-run` does.

This module asks an edge for the facts, and preflight_checks.py judges them.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.config.compile.plan import compile_plan
from gslb.config.schema.config import Config
from gslb.control.overrides.preview_responses import OverridePreview
from gslb.control.preflight.models import PROBES_MAX, ServiceTakeover, TakeoverFacts
from gslb.control.rollout.models import ProbeRound, TargetResult
from gslb.control.status.cluster_responses import ClusterResponse
from gslb.errors import UnknownName
from gslb.model import Plan
from gslb.model.findings import is_accepted
from gslb.tools.drill.admin import DrilledEdge
from gslb.tools.drill.preflight_checks import Checked, PreflightChecks, PreflightFinding, Unchecked
from gslb.tools.drill.report import DrillSpec
from gslb.tools.drill.switchover import SwitchoverStep

TIMEOUT_S = 40.0  # the edge waits for name servers and regions


@dataclass(frozen=True, slots=True, kw_only=True)
class Preflight:
    """The result of the checks.

    Attributes:
        ok: Whether the drill, or else the `switchover`, may start, because all findings are accepted.
        services: All services of the region, with the regions that would get their clients.
        checked: What was found to be in order.
        unchecked: What there is no evidence for, with the reason. It doesn't prevent a drill.
        findings: What is wrong, including what the operator has accepted.
        switchover: After a dry run, what to do instead of a live drill, if that would be refused.
        logins: Who may have to log in again because of the drill; None with a `switchover`.
    """

    ok: bool
    region: str
    services: Sequence[ServiceTakeover]
    checked: Sequence[str]
    unchecked: Sequence[str]
    findings: Sequence[PreflightFinding]
    switchover: Sequence[SwitchoverStep]
    logins: str | None


def run_preflight(
    config: Config, url: AdminUrl, spec: DrillSpec, accepted: Collection[str], *, is_dry_run: bool
) -> Preflight:
    """Check whether the other regions could take over all services of `spec.region`.

    Args:
        config: The active configuration.
        url: The admin URL of an edge.
        spec: The drill that is to follow.
        accepted: The names of findings, or their first parts, as in model/findings.py.
        is_dry_run: Whether no drill follows.

    Raises:
        GslbError: If the region doesn't exist, or a request to the edge fails.
    """
    if spec.region not in config.regions:
        raise UnknownName("region", spec.region, config.regions)
    facts = _facts(url, spec.region)
    preview = preview_loss(url, spec)
    checks = PreflightChecks(config, compile_plan(config), spec.region, facts)
    outcomes = [
        *checks.cluster(DrilledEdge(url).status()),
        *checks.failover(preview),
        *checks.active_passive(is_dry_run=is_dry_run),
        *checks.responses(_probe(url, checks.probe_targets())),
        *checks.tcp_listeners(_probe(url, checks.tcp_targets())),
        *checks.routes(),
        *checks.remaining_capacity(spec.min_capacity),
        *checks.load(preview, client.request(url, "/cluster", ClusterResponse)),
        *checks.name_servers(),
        *checks.redis(),
    ]
    findings = [
        replace(one, is_accepted=one.can_accept and is_accepted(one.name, accepted))
        for one in outcomes
        if isinstance(one, PreflightFinding)
    ]
    switchover = list(checks.switchover.steps())
    return Preflight(
        ok=all(finding.is_accepted for finding in findings),
        region=spec.region,
        services=facts.services,
        checked=[one.text for one in outcomes if isinstance(one, Checked)],
        unchecked=[one.text for one in outcomes if isinstance(one, Unchecked)],
        findings=findings,
        switchover=switchover if is_dry_run else [],
        logins=None if switchover else _logins_at_risk(spec),
    )


def _logins_at_risk(spec: DrillSpec) -> str:
    who = "users without a sticky session" if spec.kind == "drain" else "all users"
    return (
        f"if the regions don't share logins, {who} can lose theirs as they move; so can those "
        "whose sticky session begins during the drill, unless it passes"
    )


def failed_probes(
    config: Config, plan: Plan, url: AdminUrl, preflight: Preflight
) -> list[PreflightFinding]:
    """Repeat only the requests for each service's `drill.path`."""
    facts = TakeoverFacts(preflight.services, zones=(), redis_hosts={})
    checks = PreflightChecks(config, plan, preflight.region, facts)
    outcomes = checks.responses(_probe(url, checks.probe_targets()))
    return [one for one in outcomes if isinstance(one, PreflightFinding)]


def _facts(url: AdminUrl, region: str) -> TakeoverFacts:
    return client.request(
        url, "/preflight", TakeoverFacts, method="POST", timeout_s=TIMEOUT_S, region=region
    )


def preview_loss(url: AdminUrl, spec: DrillSpec) -> OverridePreview:
    """Return what an edge expects of the drill's last step."""
    body = {"target": spec.region, "action": spec.kind, "reason": "drill"}
    options = {"method": "POST", "body": body, "timeout_s": TIMEOUT_S}
    return client.request(url, "/overrides", OverridePreview, dry_run="yes", **options)


def _probe(url: AdminUrl, targets: Sequence[str]) -> list[TargetResult]:
    """Probe a few targets at a time, so that the regular health checks aren't delayed."""
    results: list[TargetResult] = []
    for start in range(0, len(targets), PROBES_MAX):
        batch = ",".join(targets[start : start + PROBES_MAX])
        results += client.request(
            url, "/preflight/probes", ProbeRound, method="POST", timeout_s=TIMEOUT_S, targets=batch
        ).results
    return results
