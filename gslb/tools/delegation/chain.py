"""Validates the signatures of a zone's DNSKEY and SOA records, as one name server serves them."""

import warnings
from dataclasses import dataclass

import dns.exception
import dns.message
import dns.name
import dns.rdataclass
import dns.rdatatype
import dns.rrset

# dnspython loads DSA, about which cryptography would print a warning in every command.
with warnings.catch_warnings(action="ignore"):
    import dns.dnssec

RECORDS_MAX = 16  # keys, or signatures of one record set: each pair costs a verification
DIGESTS = ("SHA1", "SHA256", "SHA384")


@dataclass(frozen=True, slots=True)
class ServedKeys:
    """The DNSSEC keys of one name server.

    Attributes:
        dnskeys: The data of its DNSKEY records.
        valid_ds: The DS records of those that have validly signed the DNSKEY set.
        zone_keys: Those that have validly signed the SOA record.
    """

    dnskeys: frozenset[bytes] = frozenset()
    valid_ds: frozenset[bytes] = frozenset()
    zone_keys: frozenset[bytes] = frozenset()


def served_keys(
    origin: dns.name.Name,
    key_reply: dns.message.Message,
    soa_reply: dns.message.Message,
    now: float,
) -> ServedKeys:
    """Validate the replies to queries for DNSKEY and SOA at the Unix time `now`."""
    keys = key_reply.get_rrset(key_reply.answer, origin, dns.rdataclass.IN, dns.rdatatype.DNSKEY)
    valid_ds = set()
    zone_keys = set()
    for key in list(keys or ())[:RECORDS_MAX]:
        single = dns.rrset.from_rdata(origin, 0, key)
        if _is_signed(key_reply, dns.rdatatype.DNSKEY, single, now):
            for digest in DIGESTS:
                ds = dns.dnssec.make_ds(origin, key, digest, validating=True)
                valid_ds.add(ds.to_digestable())
        if _is_signed(soa_reply, dns.rdatatype.SOA, single, now):
            zone_keys.add(key.to_digestable())
    dnskeys = frozenset(key.to_digestable() for key in keys or ())
    return ServedKeys(dnskeys, frozenset(valid_ds), frozenset(zone_keys))


def _is_signed(
    reply: dns.message.Message, kind: dns.rdatatype.RdataType, key: dns.rrset.RRset, now: float
) -> bool:
    where = reply.answer, key.name, dns.rdataclass.IN
    records = reply.get_rrset(*where, kind)
    signatures = reply.get_rrset(*where, dns.rdatatype.RRSIG, kind)
    if records is None or signatures is None or len(signatures) > RECORDS_MAX:
        return False
    try:
        dns.dnssec.validate(records, signatures, {key.name: key}, now=now)
    except dns.exception.DNSException, ValueError:
        return False
    return True
