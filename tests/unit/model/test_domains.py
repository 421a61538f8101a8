"""The rows of domains survive their packing, and the way to a worker."""

from gslb.model.domains import DomainRow, PackedDomains
from gslb.runtime.link import pack, unpack

ROWS = [
    DomainRow("a.test", "app", b"first", b"issuer"),
    DomainRow("waiting.test", "app"),
    DomainRow("removed.test"),
    DomainRow("b.test", "other", b"second", b"issuer"),
]


def test_a_worker_gets_the_same_rows_and_maps_their_certificates():
    received = unpack(pack(PackedDomains.of(ROWS), in_file=True).file)
    assert list(received) == ROWS
    assert isinstance(received.content.data, memoryview)


def test_the_last_row_of_a_name_counts():
    renewed = ROWS[0]._replace(pem=b"renewed")
    assert list(PackedDomains.of([*ROWS, renewed])) == [renewed, *ROWS[1:]]
