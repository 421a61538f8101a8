"""Runs a drill in a real cluster: holds the override of each step, and fetches the nodes' counts.

steps.py makes the decisions. All requests go to the edges, and there is no thread.
"""

import contextlib
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from urllib.parse import urlsplit

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.common.text import counted, some_names
from gslb.config.compile.plan import compile_plan
from gslb.config.schema.config import Config
from gslb.control.overrides.drills.models import DrillTotals
from gslb.control.preflight.takeover import requested_hosts
from gslb.errors import GslbError
from gslb.health.drill_counts import (
    SERVICES_MAX,
    DrillCounts,
    DrillGroup,
    Place,
    drilled_services,
)
from gslb.model import UNIX
from gslb.model.drills import Verdict
from gslb.model.findings import is_accepted
from gslb.model.identifiers import region_of_node
from gslb.tools.drill.lease import DrillInterrupted, DrillLease, UnexpectedPage
from gslb.tools.drill.live_report import LiveReport, dashboard_url, describe_step
from gslb.tools.drill.preflight import Preflight, failed_probes, preview_loss
from gslb.tools.drill.recovery import RecoveryTimer
from gslb.tools.drill.report import DrillSpec
from gslb.tools.drill.steps import Conditions, DrillSteps, Step

POLL_S = 0.5
START_S = 5.0  # all nodes must be counting after this time
PROBE_INTERVAL_S = 5.0


class CountFeed:
    """Turns the totals of the region nodes into the requests since the last call."""

    def __init__(self, nodes: Collection[str], now: float) -> None:
        self._nodes = nodes
        self._due_at = now + START_S
        self._since_ms: dict[str, int] = {}
        self._counted = defaultdict[tuple[str, DrillGroup], DrillCounts](DrillCounts)

    def take(
        self, nodes: Mapping[str, DrillTotals | None], now: float
    ) -> dict[DrillGroup, DrillCounts]:
        """Raises DrillInterrupted if requests may be missing from the counts."""
        added = defaultdict[DrillGroup, DrillCounts](DrillCounts)
        for node, totals in nodes.items():
            if totals is None:
                continue
            if self._since_ms.setdefault(node, totals.since_ms) != totals.since_ms:
                raise DrillInterrupted(f"{node} has restarted, or was cut off from the edges")
            for row in totals.rows:
                group = DrillGroup(row.service, row.place, row.is_write)
                # Another edge may have older totals, so these don't replace what was counted.
                new = row.counts().since(self._counted[node, group])
                if new.requests or new.times or new.examples or new.sessions:
                    self._counted[node, group].add(new)
                    added[group].add(new)

        silent = [node for node in self._nodes if nodes.get(node) is None]
        if silent and now >= self._due_at:
            raise DrillInterrupted(
                f"there are no counts from {some_names(silent)}, which may be stopped, or cut off "
                "from Redis"
            )
        return added


class LiveDrill:
    """One drill, after its preflight checks have passed.

    Args:
        config: The active configuration.
        urls: The admin URLs of the edges.
        spec: The region and the kind of the drill.
        preflight: The result of the checks.
        step_s: The duration of a step; None for the default.
        accepted: The names from `--accept`.
    """

    def __init__(
        self,
        config: Config,
        urls: Sequence[AdminUrl],
        spec: DrillSpec,
        preflight: Preflight,
        *,
        step_s: float | None,
        accepted: Collection[str],
    ) -> None:
        self._config = config
        self._plan = compile_plan(config)
        self._spec = spec
        self._preflight = preflight
        self._lease = DrillLease(urls, spec.region)
        self._services = drilled_services(self._plan, spec.region)
        self._receivers = {name for service in preflight.services for name in service.receivers}
        # Without a common key, the other region would replace the cookies.
        self._forwards_sessions = spec.kind == "down" and bool(config.secrets.cookie)

        involved = {spec.region, *self._receivers}
        self._nodes = [node for node in self._lease.counts() if region_of_node(node) in involved]
        unseen = involved.difference(map(region_of_node, self._nodes))
        ttls_s = (self._plan.services[name].ttl_max_s for name in self._services)
        named = {one.name for one in preflight.services}.difference(self._services[SERVICES_MAX:])
        self._conditions = Conditions(
            region=spec.region,
            step_s=step_s,
            ttl_s=max(ttls_s, default=0.0),
            probes_only_because=self._why_probes_only(unseen),
            unseen_regions=unseen,
            accepted=accepted,
            keeps_sessions=spec.kind == "drain",
            services={name: self._plan.services[name].regions for name in named},
            url=self._page_url(self._services[0]) if self._services else "",
        )

    def _page_url(self, service: str) -> str:
        section = self._config.services[service]
        host = requested_hosts(self._plan.services[service], section)[0]
        region = urlsplit(self._plan.regions[self._spec.region].url)
        port = f":{region.port}" if region.port else ""
        return f"{region.scheme}://{host}{port}{section.drill.path}"

    def _why_probes_only(self, unseen: Collection[str]) -> str | None:
        region = self._spec.region
        balancer = self._config.balancers.get(region)
        if not self._services:
            return f"no service fails over from {region}"
        if balancer is None:
            return f"{region} has an external load balancer"
        if balancer.region_failover != "proxy":
            return f"{region} has `region_failover: {balancer.region_failover}`"
        return f"no Redis connects the edge with {region}" if region in unseen else None

    # The steps

    def run(self, revision: str, progress: Callable[[str], None]) -> LiveReport:
        """Run all steps. The override is removed in any case, or else expires."""
        started_unix_s = self._lease.edge.unix_s()
        steps = DrillSteps(self._conditions, time.monotonic())
        timer = RecoveryTimer(time.monotonic())
        try:
            self._run_steps(steps, timer, progress)
        except DrillInterrupted as error:
            # The other regions may have collapsed under the clients that they got.
            is_caused = isinstance(error, UnexpectedPage) or self._is_receiver_down()
            has_failed = (is_caused and steps.step.percent) or self._do_receivers_fail_requests()
            verdict: Verdict = "failed" if has_failed else "inconclusive"
            steps.abort(verdict, str(error), time.monotonic())
        finally:
            self._finish(steps, timer.recovery_s, progress)
        return self._report(steps, revision, started_unix_s)

    def _finish(
        self, steps: DrillSteps, recovery_s: float | None, progress: Callable[[str], None]
    ) -> None:
        has_passed = steps.outcome is not None and steps.outcome.verdict == "passed"
        try:
            self._lease.release(has_passed=has_passed)
        except GslbError as error:
            progress(f"warning: {error}")
        else:
            progress(f"the drill has ended, and has no override of {self._spec.region} left")

        if steps.outcome is None:
            steps.abort("inconclusive", "the command was interrupted", time.monotonic())
        assert steps.outcome is not None
        verdict, reason, _ = steps.outcome
        try:
            self._lease.edge.record_verdict(self._spec.region, verdict, reason, recovery_s)
        except client.RequestFailed as error:
            progress(f"warning: the verdict is missing from the history: {error}")

    def _run_steps(
        self, steps: DrillSteps, timer: RecoveryTimer, progress: Callable[[str], None]
    ) -> None:
        feed = CountFeed(self._nodes, time.monotonic())
        while steps.outcome is None:
            step = steps.step
            self._set_override(step)
            if step.changes_dns:
                timer.dns_changed(time.monotonic())
            if steps.reports:
                progress(f"  {describe_step(steps.reports[-1])}")
            if len(steps.reports) == 1 and (forecast := steps.forecast()):
                progress(
                    f"warning: this drill can find a fault, but is unlikely to pass; {forecast}"
                )
            progress(f"{step.name}: {self._activity(step)}, for {step.duration_s:g} s")

            probe_at = time.monotonic() + min(PROBE_INTERVAL_S, step.duration_s / 2)
            while steps.outcome is None and steps.step is step:
                time.sleep(POLL_S)
                self._lease.renew_if_due()
                nodes = self._lease.counts()
                now = time.monotonic()
                counts = feed.take(nodes, now)
                timer.observe(counts, now)
                steps.observe(counts, now)
                if step.changes_dns and now >= probe_at and steps.outcome is None:
                    self._probe(steps)
                    probe_at = time.monotonic() + PROBE_INTERVAL_S

    def _set_override(self, step: Step) -> None:
        # `down` would end the sessions here, and DNS treats a drain in the same way.
        action, percent = ("drain", None) if step.changes_dns else ("forward", step.percent)
        self._lease.set_override(action, percent, forwards_sessions=self._forwards_sessions)

    def _activity(self, step: Step) -> str:
        region = self._spec.region
        if step.changes_dns:
            return f"{region} is out of DNS"
        if step.percent:
            return f"{region} forwards {step.percent} % of its clients"
        return f"{region} serves its clients"

    def _probe(self, steps: DrillSteps) -> None:
        """Where no node sees the requests, repeat the preflight probes under the new load."""
        conditions = self._conditions
        if not (conditions.probes_only_because or conditions.unseen_regions):
            return
        try:
            findings = failed_probes(
                self._config, self._plan, self._lease.edge.url, self._preflight
            )
        except client.RequestFailed as error:
            raise DrillInterrupted(str(error)) from error
        for finding in findings:
            if not is_accepted(finding.name, conditions.accepted):
                steps.abort("failed", finding.text, time.monotonic())
                return

    def _is_receiver_down(self) -> bool:
        with contextlib.suppress(client.RequestFailed):
            regions = self._lease.edge.status().regions
            return any(regions[name].state == "down" for name in self._receivers & regions.keys())
        return False

    def _do_receivers_fail_requests(self) -> bool:
        """The safety rules then end the lease, sooner than a page or the drill's own counts would."""
        with contextlib.suppress(client.RequestFailed):
            preview = preview_loss(self._lease.edge.url, self._spec)
            return bool(preview.violation and preview.risks.failing)
        return False

    # The report

    def _report(self, steps: DrillSteps, revision: str, started_unix_s: float) -> LiveReport:
        assert steps.outcome is not None
        judge = steps.judge
        url = self._config.admin.url or str(self._lease.edge.url)
        ended_unix_s = started_unix_s + sum(step.duration_s for step in steps.reports)
        accepted = [(one.name, one.text) for one in self._preflight.findings]
        return LiveReport(
            **steps.outcome._asdict(),
            is_probes_only=bool(self._conditions.probes_only_because),
            started=f"{datetime.fromtimestamp(started_unix_s, UTC):%Y-%m-%dT%H:%M:%SZ}",
            cluster=self._plan.cluster,
            revision=revision,
            operator=client.operator(),
            region=self._spec.region,
            kind=self._spec.kind,
            services={name: judge.smallest_fault(name) for name in self._services},
            receiving_regions=sorted(judge.total(Place.MOVED).regions or self._receivers),
            steps=steps.reports,
            smallest_fault=judge.smallest_fault(),
            dns_sessions=judge.direct_since_dns().sessions,
            logins=self._preflight.logins,
            checked=self._preflight.checked,
            accepted=[f"{name}: {text}" for name, text in (*accepted, *steps.accepted.items())],
            not_tested=[*self._not_tested(steps), *self._preflight.unchecked],
            dashboard_url=None
            if url.startswith(UNIX)
            else dashboard_url(url, started_unix_s, ended_unix_s),
        )

    def _not_tested(self, steps: DrillSteps) -> Iterator[str]:
        region = self._spec.region
        yield f"a hidden dependency on {region}, such as its database: the site kept running"
        if unread := [one for one in self._services if not self._config.services[one].drill.body]:
            yield f"the content of the responses of {some_names(unread)}: set `drill.body`"
        if kept := steps.judge.total(Place.SESSION).requests.total():
            why = "--kind drain" if self._spec.kind == "drain" else "no `secrets.cookie`"
            yield f"sticky sessions, whose {counted(kept, 'request')} stayed in {region} ({why})"
        if len(self._services) > SERVICES_MAX:
            yield f"single services beyond the first {SERVICES_MAX}: they were judged together"
