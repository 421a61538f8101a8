"""Checks that a region answers at `/.well-known/gslb`, and is not another region."""

import json
from dataclasses import dataclass, replace
from typing import ClassVar

from gslb.common.text import quoted
from gslb.health.check import ProbeReply, Result
from gslb.health.checks.http import HttpCheck
from gslb.health.regions.region_reports import HAS_SERVERS, HEALTHY, POOLS, WITHDRAWN, for_probes
from gslb.health.regions.region_view import parse_self_report


@dataclass(frozen=True, slots=True)
class RegionCheck(HttpCheck):
    """The `http` check for the region of this name."""

    name: ClassVar[str] = "http"
    path: str = "/.well-known/gslb"
    expect: str | int = "200"
    region: str = ""

    def evaluate(self, reply: ProbeReply) -> Result:
        """Evaluate the status, and the self-report if there is one.

        A reply that is not a self-report is a success: it may come from a third-party load
        balancer.
        """
        result = HttpCheck.evaluate(self, reply)
        try:
            report = json.loads(reply.body) if result.ok else None
        except ValueError:
            return result
        except RecursionError:
            return Result(
                False, "its reply is not a self-report, but JSON that is nested too deeply"
            )
        if not isinstance(report, dict):
            return result
        name = report.get("region")
        if name and isinstance(name, str) and name != self.region:
            return Result(
                False,
                f"the region {quoted(name)} answers there: "
                f"addresses or url of {self.region} lead to it",
            )
        self_report = parse_self_report(reply.body)
        if self_report is None:
            return result
        excerpt = {
            "state": self_report.state,
            HEALTHY.name: self_report.healthy,
            POOLS.name: for_probes(self_report.pools),
        }
        if self_report.is_withdrawn:
            excerpt[WITHDRAWN.name] = True
        if not self_report.has_servers:
            excerpt[HAS_SERVERS.name] = False
        return replace(result, excerpt=json.dumps(excerpt).encode())
