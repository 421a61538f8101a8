"""Which of several answers counts."""

from gslb.model import Record
from gslb.tools.audit.observations import QueriedZone, ServerAnswer


def reply(ttl_s: int, *addresses: str) -> ServerAnswer:
    return ServerAnswer(
        "ns",
        "192.0.2.53",
        tuple(Record("www.example.com", "A", ttl_s, address) for address in addresses),
    )


def test_the_answer_that_is_worst_for_users_counts():
    second = reply(900, "192.0.2.1", "192.0.2.2")
    short = reply(30, "192.0.2.1")
    long = reply(60, "192.0.2.1")
    assert QueriedZone("example.com", {}, [reply(5), second, short, long]).records == long.records
    assert QueriedZone("example.com", {}, [reply(5)]).records == ()
