"""The table of a region's servers, which its nodes send so that any node can show it.

A new figure is a field at the end of ServerRow. `with_traffic` computes it, and `_merged` combines
those of several nodes.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from itertools import islice
from typing import Annotated, NamedTuple

from gslb.balancer.server_stats import ServerStats
from gslb.common.json_documents import json_fields
from gslb.common.report_fields import Count, Displayed, Entries, Quantity, Row
from gslb.model.keys import doc

ROWS_MAX = 1000  # for each region; unhealthy servers come first
NODE_STATES_MAX = 16  # the nodes that are listed if they disagree about a server
TEXT_MAX = 200
STATE_MAX = 20  # characters
_HEALTHY_STATES = ("up", "standby")

Cell = Annotated[str, Displayed(TEXT_MAX)]


@dataclass(frozen=True, slots=True)
class ServerRow:
    """A server, as one node sees it. Nodes exchange the fields in this order."""

    pool: Cell
    server: Cell
    address: Cell
    state: Annotated[
        str, Displayed(STATE_MAX), doc("up, standby, unknown, draining, down, inactive or unused")
    ]
    reason: Annotated[Cell, doc("the reason for the state")]
    check_age_s: Annotated[Quantity | None, doc("the time since its last health check")]
    since_s: Annotated[Quantity | None, doc("how long it has been in this state")]
    weight: Count | Quantity
    active_requests: Count
    requests_per_s: Quantity = 0.0
    error_rate: Annotated[
        Quantity | None, doc("the share of responses with a 5xx status, plus `no_response_share`")
    ] = None
    no_response_share: Annotated[
        Quantity | None, doc("the share of attempts without a complete response")
    ] = None
    average_s: Annotated[Quantity | None, doc("the mean response time")] = None
    p95_s: Annotated[Quantity | None, doc("the highest p95 of the response time at any node")] = (
        None
    )

    def with_traffic(self, change: ServerStats, window_s: float) -> ServerRow:
        """Return this row with the figures of the requests that finished within `window_s`."""
        if not change.total:
            return self
        return replace(
            self,
            requests_per_s=round(change.total / window_s, 3),
            error_rate=change.failed / change.total,
            no_response_share=(change.lost - change.discarded) / change.total,
            average_s=change.average_s,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionServer(ServerRow):
    """A server, as all nodes of its region report it. Rates and times cover the last minute."""

    region: str
    node_states: Annotated[Mapping[str, str], doc("its state at up to 16 nodes, if they disagree")]


class ServerRows(NamedTuple):
    """The table of one node.

    Attributes:
        total: The number of servers, including those without a row.
        rows: The servers, unhealthy ones first.
        pools: The number of servers in each pool, including those without a row.
    """

    total: Count
    rows: Annotated[tuple[Row[ServerRow], ...], Entries(ROWS_MAX)]
    pools: Annotated[Mapping[Cell, Count], Entries(ROWS_MAX)] = {}

    def to_payload(self) -> object:
        return self.total, [list(json_fields(row).values()) for row in self.rows], self.pools


def table_of(rows: Iterable[ServerRow]) -> ServerRows:
    """Return a table with at most ROWS_MAX of these rows, unhealthy servers first."""
    ordered = sorted(rows, key=_is_healthy)
    pools = Counter(row.pool for row in ordered)
    return ServerRows(len(ordered), tuple(ordered[:ROWS_MAX]), dict(pools))


def _is_healthy(row: ServerRow) -> bool:
    return row.state in _HEALTHY_STATES and not row.error_rate


def merge(region: str, tables: Mapping[str, ServerRows]) -> list[RegionServer]:
    """Combine the tables of a region's nodes, which check the same servers and share the requests.

    Args:
        region: The name of the region.
        tables: The table of each node.

    Returns:
        At most ROWS_MAX servers, unhealthy ones first. A table has no room for a histogram of each
        server, so `p95_s` is the highest value of any node, which the true p95 never exceeds.
    """
    servers: dict[tuple[str, str], dict[str, ServerRow]] = {}
    for node in sorted(tables):
        for row in tables[node].rows:
            servers.setdefault((row.pool, row.server), {})[node] = row
    ordered = sorted(servers.values(), key=lambda rows: all(map(_is_healthy, rows.values())))
    return [_merged(region, rows) for rows in ordered[:ROWS_MAX]]


def pool_sizes(tables: Iterable[ServerRows]) -> dict[str, int]:
    """Return the number of servers in each pool of a region. Its nodes have the same servers."""
    sizes = Counter[str]()
    for table in tables:
        sizes |= Counter(table.pools)
    return dict(islice(sizes.items(), ROWS_MAX))


def search(servers: Iterable[RegionServer], text: str) -> list[RegionServer]:
    """Return the servers whose name, address or state contains a text, unhealthy ones first.

    Case is ignored.
    """
    term = text.strip().lower()

    def searchable_text(server: RegionServer) -> str:
        name = f"{server.region}/{server.pool}/{server.server}"
        return f"{name} {server.address} {server.state}".lower()

    matches = [server for server in servers if term in searchable_text(server)]
    return sorted(
        matches, key=lambda server: (server.state in _HEALTHY_STATES, -(server.error_rate or 0.0))
    )


def _merged(region: str, rows: Mapping[str, ServerRow]) -> RegionServer:
    """Combine the rows of one server, given by node."""
    worst = max(
        rows.values(), key=lambda row: (row.state not in _HEALTHY_STATES, -(row.check_age_s or 0.0))
    )
    rate = sum(row.requests_per_s for row in rows.values())

    def weighted_mean(name: str) -> float | None:
        terms: list[float] = []
        for row in rows.values():
            value = getattr(row, name)
            if value is not None:
                terms.append(value * row.requests_per_s)
        return sum(terms) / rate if terms and rate else None

    combined = replace(
        worst,
        active_requests=sum(row.active_requests for row in rows.values()),
        requests_per_s=round(rate, 3),
        error_rate=weighted_mean("error_rate"),
        no_response_share=weighted_mean("no_response_share"),
        average_s=weighted_mean("average_s"),
        p95_s=max((row.p95_s for row in rows.values() if row.p95_s is not None), default=None),
    )
    return RegionServer(**json_fields(combined), region=region, node_states=_node_states(rows))


def _node_states(rows: Mapping[str, ServerRow]) -> dict[str, str]:
    """Return a server's state by node if they disagree, preferring the nodes in the minority."""
    votes = Counter(row.state for row in rows.values())
    if len(votes) == 1:
        return {}
    nodes = sorted(rows, key=lambda node: votes[rows[node].state])[:NODE_STATES_MAX]
    return {node: rows[node].state for node in sorted(nodes)}
