"""What one worker knows of customers' domains: their services, certificates and challenges.

No Plan contains a domain. Instead, the name of its service replaces it in `Request.host` before any
rule sees the request. All rules treat that name as they treat the service's aliases, so none of them
can overlook a domain, and no cache by host ever holds one. `Request.sent_host` keeps what the client
has sent, for servers, logs and redirects.

control/domains/worker_feed.py sends a table of all domains, and then the changes since that table.
"""

from collections.abc import Container, Mapping

from gslb.common.signals import Signal
from gslb.http.own_responses import REGION_PATHS
from gslb.http.request import host_name
from gslb.http.request_head import RequestHead
from gslb.model import Plan, World
from gslb.model.domains import NO_DOMAINS, DomainRow, PackedDomains

_CHALLENGE_PATH = b"/.well-known/acme-challenge/"  # RFC 8555 §8.3


class CustomerDomains:
    """Looks up the Host of a request, or the server name of a handshake.

    Attributes:
        services: Those that take domains. While there are none, callers needn't look anything up.
        own_paths: The targets that a region's proxy may have to answer itself.
        changed: Sent when a host may have got another meaning, or `own_paths` has changed.
    """

    def __init__(self) -> None:
        self.services = frozenset[str]()
        self.own_paths: Container[bytes] = REGION_PATHS
        self.changed: Signal[[]] = Signal()
        self._plan: Plan | None = None
        self._challenges: Mapping[str, str] = {}
        self._serial = b""
        self._table = self._changes = NO_DOMAINS
        self._in_table: dict[str, int] = {}
        self._in_changes: dict[str, int] = {}

    def follow(self, world: World) -> None:
        """Apply a new Plan or Status."""
        plan, challenges = world.plan, world.status.challenges
        services = self.services
        if plan is not self._plan:
            self._plan = plan
            services = frozenset(name for name, one in plan.services.items() if one.takes_domains)
        if services != self.services or challenges != self._challenges:
            self.services, self._challenges = services, challenges
            paths = {_CHALLENGE_PATH + key.partition("/")[2].encode() for key in challenges}
            self.own_paths = paths.union(REGION_PATHS) if paths else REGION_PATHS
            self.changed.send()

    def replace(self, serial: bytes, table: PackedDomains) -> None:
        """Use a table of all domains, which includes all earlier changes."""
        if serial != self._serial:
            self._serial, self._table, self._in_table = serial, table, _positions(table)
            self.update(serial, NO_DOMAINS)

    def update(self, serial: bytes, changes: PackedDomains) -> None:
        """Use all changes since the table with this serial. Those of another table are outdated."""
        if serial == self._serial:
            self._changes, self._in_changes = changes, _positions(changes)
            self.changed.send()

    def service_of(self, host: str) -> str:
        """Return the service of a domain in lower case, which may have a port; "" for other hosts."""
        table, index = self._find(host_name(host))
        return "" if index is None else table.services[index]

    def certified(self, name: str) -> DomainRow | None:
        """Return the row of a domain that has a certificate."""
        table, index = self._find(name.lower().rstrip(".")) if self.services else (NO_DOMAINS, None)
        row = None if index is None else table.row(index)
        return row if row is not None and row.pem else None

    def _find(self, name: str) -> tuple[PackedDomains, int | None]:
        table, index = self._changes, self._in_changes.get(name)
        if index is None:
            table, index = self._table, self._in_table.get(name)
        # A table may be newer or older than the Plan, and only the Plan has the service's guards.
        return table, index if index is not None and table.services[
            index
        ] in self.services else None

    def is_challenge(self, head: RequestHead) -> bool:
        """Whether a request is that of a CA for a pending challenge."""
        if not self._challenges or head.length:
            return False
        return self.key_authorization(head.method, head.host.decode(), head.target) is not None

    def key_authorization(self, method: bytes, host: str, target: bytes) -> bytes | None:
        """Return the body for a CA's request, or None if this is no pending challenge."""
        if method != b"GET" or not target.startswith(_CHALLENGE_PATH):
            return None
        token = target.removeprefix(_CHALLENGE_PATH).decode("latin-1")
        response = self._challenges.get(f"{host_name(host)}/{token}")
        return None if response is None else response.encode()


def _positions(table: PackedDomains) -> dict[str, int]:
    return {name: index for index, name in enumerate(table.names)}
