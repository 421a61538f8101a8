"""dnspython is the reference for the order of names and for type bit maps."""

from unittest.mock import patch

import dns.name
import dns.rdata
from hypothesis import given
from hypothesis import strategies as st

from gslb.edge.dns.dnssec.nsec import Nsec, NsecChain, pack_chain, sort_key

LABELS = st.lists(st.sampled_from(b"\0\1\2*a\xff"), min_size=1, max_size=3).map(bytes)
NAMES = st.lists(LABELS, max_size=3).map(lambda labels: dns.name.Name([*labels, b"com", b""]))


@given(st.sets(NAMES), NAMES, st.sampled_from([1, 2, 3, 4096]))
def test_a_chain_is_in_canonical_order_and_finds_the_predecessor(owners, name, samples):
    with patch("gslb.edge.dns.dnssec.nsec.SAMPLED_KEYS_MAX", samples):
        chain = NsecChain(pack_chain(Nsec.of(owner.to_wire(), b"\0", set()) for owner in owners))
    assert [nsec.owner for nsec in chain] == [owner.to_wire() for owner in sorted(owners)]

    found = chain.at_or_before(sort_key(name.to_wire()))
    expected = max((owner for owner in owners if owner <= name), default=None)
    assert (found and found.owner) == (expected and expected.to_wire())


@given(st.sets(st.integers(1, 65535)))
def test_types_are_encoded_and_decoded(types):
    nsec = Nsec.of(b"\1a\0", b"\1b\0", types)
    text = " ".join(("b. RRSIG NSEC", *(f"TYPE{kind}" for kind in types)))
    assert nsec.rdata == dns.rdata.from_text("IN", "NSEC", text).to_wire()
    assert (nsec.next_name, nsec.types) == (b"\1b\0", types | {46, 47})
