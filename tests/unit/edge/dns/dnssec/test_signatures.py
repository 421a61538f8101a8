"""The tables of signatures."""

from dataclasses import replace

from gslb.edge.dns.dnssec.signatures import (
    Rrsig,
    SignatureTable,
    pack_entries,
    pack_table,
    rrset_digest,
)
from gslb.edge.dns.wire import TXT, A, RRset


def test_a_table_tells_apart_ids_that_begin_alike():
    signatures = {
        number.to_bytes(24): Rrsig(number % 1000, 2, 1, bytes(64)) for number in (5, 1, 3 << 180)
    }
    table = SignatureTable(pack_table(pack_entries(signatures.items())))
    assert {identifier: table.get(identifier) for identifier in signatures} == signatures
    assert table.get((2).to_bytes(24)) is None
    assert table.get(b"\xff" * 24) is None
    assert SignatureTable().get(bytes(24)) is None


def test_a_digest_ignores_only_the_order_and_the_ttl():
    rrset = RRset(b"\1a\0", TXT, 60, (b"\1x", b"\1y"))
    assert rrset_digest(rrset) == rrset_digest(replace(rrset, ttl_s=5, rdatas=(b"\1y", b"\1x")))
    for change in ({"owner": b"\1b\0"}, {"type": A}, {"rdatas": (b"\1x\1y",)}):
        assert rrset_digest(rrset) != rrset_digest(replace(rrset, **change))
