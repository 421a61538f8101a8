"""What was observed in a run. Times are virtual seconds since the start of the cluster.

`requests`, `answers`, `executions`, `notifications` and `commands` are the ledger, by which
promises.py judges a run.
"""

import hashlib
import math
from dataclasses import dataclass, field

from gslb.control.status.cluster_responses import ClusterResponse
from tests.simulation.scenario import Step

# The services of a simulated cluster. Clients in Germany may get only FENCE_REGION for FENCED.
NEAREST = "www.example.com"
FENCED = "bank.example.com"
LEADER = "db.example.com"  # only with Feature.LEADER
MANUAL = "orders.example.com"  # only with Feature.MANUAL_FAILBACK
APPS = "*.apps.example.com"  # only with Feature.CLAIMS, like these two names of it
IN_BOTH = "shop.apps.example.com"
IN_VIRGINIA = "blog.apps.example.com"
FIRST_LEADER = "virginia"
FENCED_CLIENT = "berlin"
FENCE_REGION = "virginia"
APOLOGY_FIELD = "X-Apology"  # stands for an error in the body of a 200, which only the client sees
WRITE_FIELD = "X-Write"  # the header with the number of a write
CLIENT_SUBNETS = {"berlin": "141.20.0.0/24", "new-york": "128.112.0.0/24"}


@dataclass(frozen=True, slots=True)
class Answer:
    """A DNS response. `at_s` is when the query was sent: the edge answered no earlier.

    Attributes:
        hosts: The hosts whose addresses it has, in their order. They are in `regions`.
    """

    at_s: float
    edge: str
    service: str
    client: str
    rcode: str
    regions: tuple[str, ...]
    ttl_s: int
    hosts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Request:
    """A request of a crowd. `at_s` is when the client began, before it asked DNS.

    Attributes:
        home: The region that the client is near.
        by_dns: The region to which DNS has sent it; "" without an answer.
        served_by: The region of the server that has responded, with any status; or "".
        result: The status, or "timeout", "refused", "reset" or "no address". It is "sent" if the
            client has closed its connection without waiting for a response, and "apology" for a 200
            with APOLOGY_FIELD.
        is_measured: As in its Crowd.
        write: The number of a POST, which is unique in the run; else 0.
        sent_s: When the client sent its last byte, if it had a connection.
    """

    at_s: float
    network: str
    home: str
    by_dns: str
    served_by: str
    result: str
    duration_s: float
    is_measured: bool = True
    method: str = "GET"
    write: int = 0
    sent_s: float = math.inf

    @property
    def until_s(self) -> float:
        """When the client had its response, or left."""
        return self.at_s + self.duration_s

    @property
    def has_failed(self) -> bool:
        return self.result != "200" and not self.has_lost_login

    @property
    def has_lost_login(self) -> bool:
        return self.result == "302"

    @property
    def destination(self) -> str:
        """The last region that it is known to have reached."""
        return self.served_by or self.by_dns or self.home


@dataclass(frozen=True, slots=True)
class Execution:
    """A server has read a write.

    Attributes:
        sent_s: When a node sent it there. A server that is frozen or cut off reads it much later.
    """

    at_s: float
    sent_s: float
    write: int
    region: str


@dataclass(frozen=True, slots=True)
class ScopedAnswer:
    """The response to a query for a name with a client subnet (RFC 7871)."""

    name: str
    subnet: str
    addresses: tuple[str, ...]
    scope: int


@dataclass(frozen=True, slots=True)
class ScopeSample:
    """Responses of one edge in quick succession.

    Attributes:
        first: The answer for a random client.
        neighbor: The answer for another client in the scope of `first`.
        again: The answer for the first client once more.
        negative: The response for a name or a type that doesn't exist.
    """

    at_s: float
    edge: str
    first: ScopedAnswer
    neighbor: ScopedAnswer
    again: ScopedAnswer
    negative: ScopedAnswer


@dataclass(frozen=True, slots=True)
class ReachedLimit:
    """A built-in limit has acted on a node. `label` is its name in the log and in metrics."""

    at_s: float
    node: str
    label: str


@dataclass(frozen=True, slots=True)
class LoggedEvent:
    """A node has logged a change, such as that a "server" is "down": see gslb/common/events.py."""

    at_s: float
    node: str
    kind: str
    subject: str
    state: str


@dataclass(frozen=True, slots=True)
class Visit:
    """An HTTP request of a client with a DNS cache and cookies. `at_s` is when it ended.

    Attributes:
        region: The region that it was sent to; "" if it was sent to a front door.
        status: That of the response; 0 without one.
        server: The server that has responded; "" if none has.
        node: The node that it was sent to.
    """

    at_s: float
    client: str
    region: str
    status: int
    server: str = ""
    node: str = ""
    service: str = NEAREST
    duration_s: float = field(default=0.0, repr=False)


@dataclass(frozen=True, slots=True)
class KnownLeader:
    """From `at_s` on, a region node has taken this region for the leader of LEADER, or none."""

    at_s: float
    node: str
    region: str | None


@dataclass(frozen=True, slots=True)
class Arrival:
    """A server has got a request for LEADER from a node. Its client sent it at `began_s`."""

    at_s: float
    began_s: float
    node: str
    server: str


@dataclass(frozen=True, slots=True)
class Command:
    """A command of gslb that the operator has run on the host of a node."""

    at_s: float
    until_s: float
    node: str
    arguments: tuple[str, ...]
    exit_code: int
    output: str


@dataclass(frozen=True, slots=True)
class UsedBundle:
    """A node has applied a bundle, or its files if `version` is ""."""

    at_s: float
    node: str
    version: str
    is_signed: bool = True
    is_on_trial: bool = False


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
    text: str = ""
    clients: str = ""
    started_unix_s: float = 0.0


@dataclass(frozen=True, slots=True)
class ShownProblem:
    """A problem in `gslb status`. `failure` is the output of its command, if that has failed."""

    rule: str
    component: str
    text: str
    command: str
    failure: str


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """What a node showed after `step` had been the only fault for `after_s`."""

    step: Step
    after_s: float
    node: str
    problems: tuple[ShownProblem, ...]
    addresses: dict[str, str]  # of all hosts


@dataclass(frozen=True, slots=True)
class Verdict:
    """What `gslb status` has said about clients on a node.

    Attributes:
        unknown: The regions and hosts of which it has said that it doesn't know.
        passing: The regions of which it has said that their health checks pass.
        status: The whole response, with its figures.
        stopped: The nodes that were dead or frozen at this time.
        nodes: All nodes of the cluster, and when each was last started.
    """

    at_s: float
    node: str
    ok: bool
    level: str
    text: str
    unknown: tuple[str, ...]
    passing: tuple[str, ...] = ()
    status: ClusterResponse | None = field(default=None, repr=False)
    stopped: tuple[str, ...] = ()
    nodes: dict[str, float] = field(default_factory=dict)


@dataclass(slots=True)
class Trace:
    """The observations of one run, each in the order of their arrival.

    Attributes:
        steps: The steps of the scenario as they were really played, in the order of their ends.
        confirmed_at_s: When the operator has signed the confirmation of each version.
        readiness: When IN_BOTH has become ready (True) or unready in Dublin.
        connected_visits: Those for LEADER, by clients that ignore DNS and stay at one node.
        shares: When edge-1 was asked, and the share that it explained for the first region.
        log: The log lines of all nodes, and the steps of the scenario.
        exceptions: The tracebacks that nodes have logged.
        unsettled: What was still wrong when the run ended.
    """

    steps: list[Step] = field(default_factory=list)
    commands: list[Command] = field(default_factory=list)
    answers: list[Answer] = field(default_factory=list)
    ipv6_answers: list[Answer] = field(default_factory=list)
    claimed_answers: list[Answer] = field(default_factory=list)
    readiness: list[tuple[float, bool]] = field(default_factory=list)
    scopes: list[ScopeSample] = field(default_factory=list)
    limits: list[ReachedLimit] = field(default_factory=list)
    events: list[LoggedEvent] = field(default_factory=list)
    visits: list[Visit] = field(default_factory=list)
    connected_visits: list[Visit] = field(default_factory=list)
    known_leaders: list[KnownLeader] = field(default_factory=list)
    arrivals: list[Arrival] = field(default_factory=list)
    requests: list[Request] = field(default_factory=list)
    executions: list[Execution] = field(default_factory=list)
    shares: list[tuple[float, float]] = field(default_factory=list)
    verdicts: list[Verdict] = field(default_factory=list)
    notifications: list[Notification] = field(default_factory=list)
    diagnoses: list[Diagnosis] = field(default_factory=list)
    confirmed_at_s: dict[str, float] = field(default_factory=dict)
    used_bundles: list[UsedBundle] = field(default_factory=list)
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
