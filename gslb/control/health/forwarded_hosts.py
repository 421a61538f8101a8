"""Finds external regions that would refuse the requests that the front door forwards.

These keep the service's name as their Host, while checks and redirected clients use the region's
own. A server that knows only its own name thus passes its check and a test with curl, but responds
to apt or git with 404. So an edge repeats the check with the service's name. The result moves no
client, because redirects still work.
"""

from collections.abc import Hashable, Iterator
from dataclasses import dataclass, fields, replace
from itertools import islice
from typing import ClassVar, cast
from urllib.parse import urlsplit

from gslb.config.schema.config import Config
from gslb.control.health.probes import Probes
from gslb.control.health.region_monitor import region_target
from gslb.control.plans.component import Plans
from gslb.health.check import ProbeReply, ProbeResult, Result
from gslb.health.checks.http import HttpCheck
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.runner import SendProbe
from gslb.health.regions.probe_options import ProbeOptions
from gslb.model import Plan, Region, Service, State
from gslb.model.problems import Problem, Subject
from gslb.model.units import is_address
from gslb.runtime.component import Component, NodeSnapshot

INTERVAL_S = 60.0
RATE_MAX = 10.0  # probes a second
TARGETS_MAX = 600
# What servers, buckets and CDNs respond to a Host that they don't know.
_REFUSALS = frozenset({400, 403, 404, 421})
_Key = tuple[str, str, str]  # a label for the metrics, the service and the region


@dataclass(frozen=True, slots=True)
class KnownHostCheck(HttpCheck):
    """Fails only for a refusal. A redirect, a login or an error shows that the name is served."""

    name: ClassVar[str] = "http"

    def evaluate(self, reply: ProbeReply) -> Result:
        is_known = reply.status not in _REFUSALS or HttpCheck.evaluate(self, reply).ok
        path = self.path.partition("?")[0]  # the query may hold a token
        return Result(is_known, f"{path} gets status {reply.status} with that Host")


class ForwardedHostMonitor(Component):
    """Reports the problem `host_refused`."""

    def __init__(self, plans: Plans, probe: SendProbe | None = None) -> None:
        self._plans = plans
        self.probes = Probes(self._record_result, lambda _: False, rate_max=RATE_MAX, probe=probe)
        self._refusals: dict[Hashable, str] = {}

    def configure(self, plan: Plan) -> None:
        targets = dict(islice(_targets(self._plans.config, plan), TARGETS_MAX))
        self._refusals = {key: reason for key, reason in self._refusals.items() if key in targets}
        self.probes.set_targets(targets)

    def _record_result(self, key: Hashable, probe: ProbeResult, _now: float) -> None:
        if probe.ok:
            self._refusals.pop(key, None)
        elif probe.has_replied:
            self._refusals[key] = probe.reason

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        remedy = "set `frontdoor: {mode: redirect}` for the service, or add its name to that server"
        for key, reason in self._refusals.items():
            _, service, region = cast("_Key", key)
            health = snapshot.status.of(service, region)
            if health is not None and health.state is State.UP:
                headline = f"Region {region} serves its own name, but not {service}"
                details = (f"{reason}, which forwarded requests have", remedy)
                subject = Subject(service=service, region=region)
                yield Problem("host_refused", subject, headline, details)


def _targets(config: Config, plan: Plan) -> Iterator[tuple[Hashable, ProbeTarget]]:
    options = ProbeOptions(interval_s=INTERVAL_S)
    for name in plan.forwarding.modes:
        service = plan.services[name]
        for region in service.regions:
            check = _check_by_own_name(config, service, region)
            if check is None:
                continue
            settings = {option.name: getattr(check, option.name) for option in fields(check)}
            target = replace(
                region_target(config, plan, region.name, options),
                check=KnownHostCheck(**settings).with_host(service.public_name),
                url=service.url_of(region),
                addresses=(*plan.regions[region.name].ipv4, *plan.regions[region.name].ipv6),
                inverted=False,
            )
            yield ("host", name, region.name), target


def _check_by_own_name(config: Config, service: Service, region: Region) -> HttpCheck | None:
    """Return the check that requests the name in the service's URL for an external region, if any."""
    rule = config.regions[region.name].check
    own_name = urlsplit(service.url_of(region)).hostname or ""
    if rule is None or service.is_wildcard or is_address(own_name):
        return None

    service_rule = config.services[service.name].check
    if service_rule is not None and isinstance(service_rule.check, HttpCheck):
        if region.name not in service.urls:
            return None  # that check has the service's name already
        rule = service_rule
    if not isinstance(rule.check, HttpCheck) or rule.url or rule.address or rule.invert:
        return None
    return rule.check if rule.check.host in {"", own_name} else None
