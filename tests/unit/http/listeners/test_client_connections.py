"""A worker's connections: any client may use the room that there is, and none can keep the others out."""

from dataclasses import dataclass
from ipaddress import ip_address

import pytest

from gslb.http.client_address import parse_networks
from gslb.http.listeners.client_connections import (
    NEW_S,
    OVERFLOW_MAX,
    PROBES_MAX,
    ClientConnections,
)

HERE = "127.0.0.1"
ONE = "192.0.2.1"
OTHER = "192.0.2.2"
EDGE = "198.51.100.7"
NOW = 100.0


@dataclass(eq=False)
class Connection:
    waits_since: float | None = None

    def abort(self):
        raise AssertionError("the core closes nothing itself")


def add(clients, connection, address=HERE, now=NOW):
    return clients.add(connection, ip_address(address), now)


def fill(clients, connections, address=HERE):
    """Adds connections for which there is room, and returns them."""
    connections = list(connections)
    for connection in connections:
        assert add(clients, connection, address) is None
        assert not clients.is_overflow(connection)
    return connections


def busy(count):
    return (Connection() for _ in range(count))


def idle(count, since=1.0):
    return (Connection(since + number / 1000) for number in range(count))


@pytest.fixture
def reports():
    return []


@pytest.fixture
def clients(reports):
    def on_limit(scope, address, is_refused):
        reports.append((scope, str(address), is_refused))

    return ClientConnections(90, on_limit=on_limit)


@pytest.mark.rule(14)
def test_one_address_may_use_the_room_of_a_large_worker():
    fill(ClientConnections(100_000), busy(88_000), ONE)


@pytest.mark.parametrize(("first", "same"), [(ONE, ONE), ("2001:db8::1", "2001:db8::ffff:0:0:2")])
@pytest.mark.rule(14)
def test_one_client_leaves_the_last_room_to_others(clients, reports, first, same):
    fill(clients, busy(80), first)
    surplus = Connection(NOW)
    add(clients, surplus, same)
    assert not clients.admit(surplus, ip_address(same), is_probe=False)
    assert reports == [("worker", same, True)]
    fill(clients, busy(8), OTHER)


def test_the_client_with_the_most_idle_connections_loses_its_oldest(clients, reports):
    fill(clients, idle(10, since=1.0), OTHER)
    largest_group = fill(clients, idle(60, since=5.0), ONE)
    fill(clients, busy(20))
    largest_group[0].waits_since = None
    assert [add(clients, Connection(NOW), "192.0.2.3") for _ in range(2)] == largest_group[1:3]
    assert reports == [("worker", "192.0.2.3", False)] * 2
    clients.remove(largest_group[1])  # its end is noticed later
    assert len(clients) == 90


def test_a_connection_that_was_used_since_the_ranking_stays(clients):
    connections = fill(clients, idle(90))
    assert add(clients, Connection(NOW)) is connections[0]
    connections[1].waits_since = None
    assert add(clients, Connection(NOW)) is connections[2]


def test_a_later_shortage_gets_a_new_ranking(clients):
    fill(clients, idle(90))
    add(clients, Connection(NOW))
    for connection in tuple(clients):
        clients.remove(connection)
    connections = fill(clients, idle(90))
    assert add(clients, Connection(NOW), now=NOW + 0.01) is connections[0]


def test_connections_that_became_idle_after_the_ranking_make_room(clients):
    connections = fill(clients, busy(90))
    assert add(clients, Connection(NOW)) is None
    connections[7].waits_since = NOW
    assert add(clients, Connection(NOW), now=NOW + 0.01) is connections[7]


def test_a_flood_of_idle_connections_closes_its_own(clients):
    others = fill(clients, idle(5), OTHER)
    closed = [add(clients, Connection(NOW), ONE) for _ in range(1000)]
    assert not set(others) & set(closed)
    assert len(clients) < 90


@pytest.mark.parametrize(("age_s", "is_closed"), [(NEW_S / 2, False), (2 * NEW_S, True)])
def test_a_client_over_its_share_displaces_idle_connections_but_not_new_ones(
    clients, age_s, is_closed
):
    [other] = fill(clients, [Connection(NOW - age_s)], OTHER)
    fill(clients, busy(80), ONE)
    assert (add(clients, Connection(NOW), ONE) is other) == is_closed


def test_a_full_worker_admits_probes_and_no_clients(clients):
    connections = fill(clients, busy(90))
    admitted = []
    for is_probe in [False] + [True] * (PROBES_MAX + 1):
        new = Connection()
        add(clients, new)
        admitted.append(clients.admit(new, ip_address(HERE), is_probe=is_probe))
    assert admitted == [False] + [True] * PROBES_MAX + [False]
    for connection in connections:
        clients.remove(connection)
    assert clients.admit(new, ip_address(HERE), is_probe=False)


def test_the_overflow_area_is_limited():
    clients = ClientConnections(10_000)
    fill(clients, busy(10_000))
    late = list(busy(OVERFLOW_MAX + 1))
    assert [add(clients, connection) for connection in late] == [None] * OVERFLOW_MAX + [late[0]]


def test_a_connection_without_requests_is_refused_at_once(clients):
    fill(clients, busy(90))
    late = Connection()
    assert clients.add(late, ip_address(HERE), NOW, may_overflow=False) is late


def test_a_configured_limit_always_applies(clients, reports):
    clients.client_max = 2
    _, unused = fill(clients, [Connection(), Connection(1.0)], ONE)
    assert add(clients, Connection(), ONE) is unused
    late = Connection()
    assert add(clients, late, ONE) is late
    assert reports == [("client", ONE, False), ("client", ONE, True)]


@pytest.mark.parametrize("address", [HERE, "::1", "0.0.0.0", "203.0.113.7", EDGE])
def test_this_host_proxies_and_edges_are_not_one_client(clients, address):
    clients.client_max = 2
    clients.trusted = parse_networks(["203.0.113.0/24"])
    clients.add_forwarder(ip_address(EDGE))
    fill(clients, busy(90), address)


def test_behind_a_proxy_the_original_client_counts(clients):
    connections = fill(clients, busy(85))
    allowed = [clients.attribute(connection, ONE.encode()) for connection in connections[:-1]]
    # eight times the six that are free without this one
    assert allowed == [True] * 48 + [False] * 36
    assert clients.attribute(connections[-1], OTHER.encode())


def test_the_finished_requests_of_a_client_behind_a_proxy_do_not_count(clients):
    clients.client_max = 1
    first, second = fill(clients, busy(2))
    assert clients.attribute(first, ONE.encode())
    assert not clients.attribute(second, ONE.encode())
    first.waits_since = NOW
    assert clients.attribute(second, ONE.encode())


def test_nothing_is_left_of_connections_that_are_closed(clients):
    for number in range(1000):
        [closed] = fill(clients, busy(1), f"10.0.{number // 256}.{number % 256}")
        clients.attribute(closed, ONE.encode())
        clients.remove(closed)
    assert (len(clients), clients._of_client, clients._attributed) == (0, {}, set())
