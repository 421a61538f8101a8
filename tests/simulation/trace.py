"""What was observed in a run. Times are virtual seconds since the start of the cluster."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field

# The services of a simulated cluster. Clients in Germany may get only FENCE_REGION for FENCED.
NEAREST = "www.example.com"
FENCED = "bank.example.com"
FENCED_CLIENT = "berlin"
FENCE_REGION = "virginia"
CLIENT_SUBNETS = {"berlin": "141.20.0.0/24", "new-york": "128.112.0.0/24"}


@dataclass(frozen=True, slots=True)
class Answer:
    """A DNS response. `at_s` is when the query was sent: the edge answered no earlier."""

    at_s: float
    edge: str
    service: str
    client: str
    rcode: str
    regions: tuple[str, ...]
    ttl_s: int


@dataclass(frozen=True, slots=True)
class Visit:
    """An HTTP request of a client with a DNS cache. `status` is 0 without a response."""

    at_s: float
    client: str
    region: str
    status: int


@dataclass(frozen=True, slots=True)
class Notification:
    """An alert that a webhook has received. `status` is "firing" or "resolved"."""

    at_s: float
    node: str
    status: str
    rule: str
    subject: str
    fingerprint: str
    level: str = "page"


@dataclass(slots=True)
class Trace:
    """The observations of one run, each in the order of their arrival.

    Attributes:
        log: The log lines of all nodes, and the steps of the scenario.
        exceptions: The tracebacks that nodes have logged.
        unsettled: What was still wrong when the run ended.
    """

    answers: list[Answer] = field(default_factory=list)
    visits: list[Visit] = field(default_factory=list)
    notifications: list[Notification] = field(default_factory=list)
    log: list[str] = field(default_factory=list)
    exceptions: list[str] = field(default_factory=list)
    unsettled: list[str] = field(default_factory=list)
    duration_s: float = 0.0

    @property
    def digest(self) -> str:
        """Equal for two runs only if clients and operators saw the same at the same times."""
        observed = repr((self.answers, self.visits, self.notifications, self.duration_s))
        return hashlib.sha256(observed.encode()).hexdigest()[:16]

    @property
    def firing(self) -> list[Notification]:
        """The alerts whose last notification was not "resolved"."""
        last = {notification.fingerprint: notification for notification in self.notifications}
        return [notification for notification in last.values() if notification.status == "firing"]
