"""Key tags and DS records, compared with dnspython."""

import dns.dnssec
import dns.rdata
from hypothesis import given
from hypothesis import strategies as st

from gslb.model.public_keys import PublicKey


@given(st.binary(min_size=64, max_size=64))
def test_the_tag_and_all_digests(point):
    data = bytes([1, 1, 3, 13]) + point
    record = dns.rdata.from_wire("IN", "DNSKEY", data, 0, len(data))
    assert PublicKey.of(data).all_ds("a.example.com") == {
        dns.dnssec.make_ds("a.example.com.", record, digest, validating=True).to_wire()
        for digest in ("SHA1", "SHA256", "SHA384")
    }
