"""Only a key with a valid signature counts."""

import dns.dnssec
import dns.message
import dns.name
import dns.rrset
from cryptography.hazmat.primitives.asymmetric import ec

from gslb.tools.delegation.chain import ServedKeys, served_keys

ORIGIN = dns.name.from_text("example.com")


def signed_reply(rrset, private, key):
    signature = dns.dnssec.sign(rrset, private, ORIGIN, key, inception=1000, expiration=2000)
    reply = dns.message.make_response(dns.message.make_query(ORIGIN, rrset.rdtype))
    reply.answer += [rrset, dns.rrset.from_rdata(ORIGIN, 60, signature)]
    return dns.message.from_wire(reply.to_wire())


def test_separate_keys_for_the_key_set_and_the_zone_until_their_signatures_expire():
    private = [ec.generate_private_key(ec.SECP256R1()) for _ in range(2)]
    ksk, zsk = (dns.dnssec.make_dnskey(key.public_key(), 13) for key in private)
    soa = dns.rrset.from_text(ORIGIN, 60, "IN", "SOA", "a. b. 1 1 1 1 1")
    replies = (
        signed_reply(dns.rrset.from_rdata(ORIGIN, 60, ksk, zsk), private[0], ksk),
        signed_reply(soa, private[1], zsk),
    )
    keys = served_keys(ORIGIN, *replies, 1500)
    assert keys.zone_keys == {zsk.to_wire()}
    assert dns.dnssec.make_ds(ORIGIN, ksk, "SHA256").to_wire() in keys.valid_ds
    assert dns.dnssec.make_ds(ORIGIN, zsk, "SHA256").to_wire() not in keys.valid_ds
    assert served_keys(ORIGIN, *replies, 2001) == ServedKeys(keys.dnskeys)
