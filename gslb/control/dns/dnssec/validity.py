"""Decides how long a signature is valid, and when it is renewed. All times are Unix time.

An edge can't always know that its clock is wrong, so the margins alone keep its signatures valid:
with a clock that is ahead by any amount, or behind by a month.
"""

from dataclasses import replace

from gslb.edge.dns.dnssec.signatures import Rrsig
from gslb.model.dnssec import DynamicSignatures, Signatures, SigningKey, StaticSignatures, ZoneKeys

DAY_S = 86_400
# A signature is replaced when it has less time left. It is also the margin before its inception.
MARGIN_S = 35 * DAY_S
# A new signature is kept for this time, plus a part of SPREAD_S that differs between record sets.
KEPT_S = 5 * DAY_S
SPREAD_S = 7 * DAY_S
# The signatures that become due within this time are renewed together.
BATCH_S = DAY_S


def new_signature(identifier: bytes, ttl_s: int, key: SigningKey, now_s: int) -> Rrsig:
    """Return the fields of the signature with this `signature_id`, without its value."""
    spread_s = int.from_bytes(identifier[:4], "big") % SPREAD_S
    # Nothing was signed before the key existed, so an early inception lets nobody replay anything.
    inception_s = max(0, min(now_s, key.created_s) - MARGIN_S)
    return Rrsig(ttl_s, now_s + MARGIN_S + KEPT_S + spread_s, inception_s)


def is_reusable(signature: Rrsig, ttl_s: int, now_s: int) -> bool:
    """Whether a signature can stay in service for records with this TTL."""
    return signature.original_ttl_s == ttl_s and signature.expiration_s - now_s >= MARGIN_S


def is_due(signatures: Signatures, key: SigningKey, now_s: int) -> bool:
    """Whether the signer must run, although no record has changed."""
    return signatures.dnskey != key.dnskey or signatures.expires_s - now_s < MARGIN_S - BATCH_S


def static_to_serve(static: StaticSignatures, now_s: int) -> StaticSignatures:
    """Return what the workers get of the static signatures: see `_unless_expired`."""
    combinations = static.combinations and _unless_expired(static.combinations, now_s)
    return StaticSignatures(static.chain, _unless_expired(static.signatures, now_s), combinations)


def dynamic_to_serve(dynamic: DynamicSignatures, now_s: int) -> DynamicSignatures:
    """Return what the workers get of the dynamic signatures: see `_unless_expired`."""
    signatures = _unless_expired(dynamic.signatures, now_s)
    return dynamic if signatures is dynamic.signatures else replace(dynamic, signatures=signatures)


def _unless_expired(signatures: Signatures, now_s: int) -> Signatures:
    """Withhold a table from the moment when its first signature expires.

    Queries for signatures then get SERVFAIL, which sends a resolver to another edge, and all other
    queries get their usual answers. Control keeps the table, because its clock may be wrong.
    """
    if now_s < signatures.expires_s:
        return signatures
    return signatures.withheld()


def keys_after(static: Signatures, keys: ZoneKeys) -> ZoneKeys:
    """Return the keys for the dynamic content, which gets a new key only after the static records.

    A rollover relies on this: if a secondary's SOA record has the new key, all its records do.
    """
    for key in keys.key_set_keys:
        if key.dnskey == static.dnskey:
            return replace(keys, zone_key=key)
    return keys
