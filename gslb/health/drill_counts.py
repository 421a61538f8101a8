"""The requests that a region node counts during a live drill. tools/drill/judge.py evaluates them.

A keyed hash puts each client network into one of 100 *cohorts*, and a step of 10 % forwards the
first ten. So the same clients can be compared before and after they have moved, the counts of all
nodes can be added, and their size doesn't depend on the traffic.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from http import HTTPStatus
from typing import NamedTuple

from gslb.common.metrics import TIMES
from gslb.model import Plan
from gslb.steering.hashing import unit_share
from gslb.steering.restrictions import follows_leader

COHORTS = 100
SERVICES_MAX = 32  # further ones are counted together
OTHER_SERVICES = "other services"
UNKNOWN_ADDRESS = ""  # not one that DNS returns, as behind NAT


class Place(StrEnum):
    """Whose request it is, and where it was served."""

    HOME = "home"  # it has arrived at the drilled region, and was served there
    MOVED = "moved"  # it has arrived there, and was forwarded
    SESSION = "session"  # it was served there because of its sticky session, as intended
    GUEST = "guest"  # it was served there for another region
    DIRECT = "direct"  # it has arrived at another region


class Symptom(StrEnum):
    """What a client may get instead of its usual response. `--accept` takes the values."""

    SERVER_ERROR = "5xx"
    CLIENT_ERROR = "4xx"
    REDIRECT = "redirects"
    SLOW = "slow"

    @classmethod
    def of(cls, status: int | None) -> Symptom | None:
        """Classify a response. A status of None stands for a request that has failed without one."""
        if status is None or status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            return cls.SERVER_ERROR
        if status >= HTTPStatus.BAD_REQUEST:
            return cls.CLIENT_ERROR
        if status >= HTTPStatus.MULTIPLE_CHOICES and status != HTTPStatus.NOT_MODIFIED:
            return cls.REDIRECT
        return None


class DrillGroup(NamedTuple):
    """The requests that are counted together."""

    service: str
    place: Place
    is_write: bool = False


class DrillDestination(NamedTuple):
    """The region that has served a request, and the address to which its client has connected."""

    region: str
    address: str


class Example(NamedTuple):
    """One request with a symptom. `path` has only its first segments, which are no secret."""

    region: str
    path: str
    status: int | None


@dataclass(slots=True)
class DrillCounts:
    """Some requests. One that is slow and then fails has both symptoms.

    Attributes:
        requests: By cohort.
        symptoms: Each by cohort.
        examples: The latest request with each symptom.
        times: The times until the head of the response, by their bucket in TIMES.
        regions: The responses by the region that has served them.
        sessions: The sticky sessions that they have begun; only for Place.DIRECT.
        destinations: The moved and the direct requests, each by cohort.
    """

    requests: Counter[int] = field(default_factory=Counter)
    symptoms: defaultdict[Symptom, Counter[int]] = field(
        default_factory=lambda: defaultdict(Counter)
    )
    examples: dict[Symptom, Example] = field(default_factory=dict)
    times: Counter[int] = field(default_factory=Counter)
    regions: Counter[str] = field(default_factory=Counter)
    sessions: int = 0
    destinations: defaultdict[DrillDestination, Counter[int]] = field(
        default_factory=lambda: defaultdict(Counter)
    )

    @classmethod
    def sum(cls, parts: Iterable[DrillCounts]) -> DrillCounts:
        total = cls()
        for part in parts:
            total.add(part)
        return total

    @property
    def served(self) -> int:
        """The requests without an error. That leaves out scanners, and clients that are denied."""
        errors = self.total(Symptom.SERVER_ERROR) + self.total(Symptom.CLIENT_ERROR)
        return max(0, self.requests.total() - errors)

    def total(self, symptom: Symptom) -> int:
        return self.symptoms[symptom].total()

    def add_response(self, region: str, after_s: float) -> None:
        self.regions[region] += 1
        self.times[bisect_left(TIMES, after_s)] += 1

    def add_symptom(self, cohort: int, symptom: Symptom, example: Example) -> None:
        self.symptoms[symptom][cohort] += 1
        self.examples[symptom] = example

    def add(self, newer: DrillCounts) -> None:
        self.requests.update(newer.requests)
        for symptom, counts in newer.symptoms.items():
            self.symptoms[symptom].update(counts)
        self.examples |= newer.examples
        self.times.update(newer.times)
        self.regions.update(newer.regions)
        self.sessions += newer.sessions
        for destination, counts in newer.destinations.items():
            self.destinations[destination].update(counts)

    def since(self, older: DrillCounts) -> DrillCounts:
        """Return what has been added to an older copy."""
        added = DrillCounts(
            self.requests - older.requests,
            times=self.times - older.times,
            regions=self.regions - older.regions,
            sessions=max(0, self.sessions - older.sessions),
        )
        for symptom, counts in self.symptoms.items():
            added.symptoms[symptom] = counts - older.symptoms[symptom]
        added.examples = {key: one for key, one in self.examples.items() if added.total(key)}
        for destination, counts in self.destinations.items():
            if new := counts - older.destinations.get(destination, Counter()):
                added.destinations[destination] = new
        return added


def cohort_of(network: int, key: int) -> int:
    """Return the cohort of a `client_unit`. `key` is `Status.spillover_key`."""
    return int(COHORTS * unit_share(network, "drill", key))


def drilled_services(plan: Plan, region: str) -> list[str]:
    """Return the services whose clients leave a region when it fails."""
    return [
        name
        for name, service in plan.services.items()
        if region in service.region_names and len(service.regions) > 1
        if not service.home and not follows_leader(service.chain)
    ]
