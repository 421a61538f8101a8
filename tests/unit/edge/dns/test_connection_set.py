"""Which connection is closed, compared with a plain search."""

from collections import Counter
from typing import NamedTuple

from hypothesis import given
from hypothesis import strategies as st

from gslb.edge.dns.connection_set import ConnectionSet


class Connection(NamedTuple):
    client: bytes
    port: int


CONNECTIONS = st.builds(Connection, st.sampled_from([b"a", b"b", b"c"]), st.integers(0, 3))


@given(st.lists(st.tuples(st.booleans(), CONNECTIONS), max_size=60))
def test_the_next_to_close_is_the_oldest_of_a_client_with_the_most(steps):
    connections = ConnectionSet()
    expected = {}
    for now, (adds, connection) in enumerate(steps):
        expected.pop(connection, None)
        if adds:
            expected[connection] = now
            connections.add(connection, now)
        else:
            connections.discard(connection)
        overdue = [(connection, at) for connection, at in expected.items() if at < now - 8]
        for old, at in connections.added_before(now - 8):
            assert (old, at) == overdue.pop(0)
            connections.discard(old)
            del expected[old]
        assert not overdue
        if expected:
            victim = connections.next_to_close()
            counts = Counter(connection.client for connection in expected)
            assert counts[victim.client] == max(counts.values())
            assert victim == next(
                connection for connection in expected if connection.client == victim.client
            )
