"""Decides which key ring an edge uses, and what it publishes."""

from typing import Final

from gslb.common.json_documents import from_json
from gslb.config.files.key_directory import KeyDirectory, key_error
from gslb.control.dns.dnssec.models import SavedZone
from gslb.errors import ConfigError
from gslb.model.dnssec import SigningKey, ZoneKeys
from gslb.model.public_keys import DNSKEY_TTL_S, KeyRing
from gslb.store.directory import StateDirectory

STATE_FILE: Final = "dnssec-keys"
# These ask the parent to remove all DS records (RFC 8078 §4, with erratum 5049).
DELETE_CDS = bytes([0, 0, 0, 0, 0])
DELETE_CDNSKEY = bytes([0, 0, 3, 0, 0])


def saved_zones(state: StateDirectory) -> dict[str, SavedZone]:
    """Read what the edge remembers about the zones that it has signed."""
    zones: dict[str, SavedZone] = {}
    state.restore(STATE_FILE, lambda data: zones.update(from_json(dict[str, SavedZone], data)))
    return zones


def read_successor(directory: KeyDirectory, zone: str, current: KeyRing | None) -> KeyRing:
    """Read a key ring, or raise `ConfigError` if it can't replace the current one."""
    ring = directory.read(zone)
    if current is not None and ring != current:
        path = directory.ring_path(zone)
        if ring.identity != current.identity:
            raise key_error(path, "this key ring is from another run of `gslb dnssec init`")
        if ring.serial <= current.serial:
            raise key_error(path, "this key ring isn't newer than the one in use")
    if ring.stage != "released":
        directory.check_private_keys(ring)
    return ring


def newest_ring(directory: KeyDirectory, current: KeyRing) -> KeyRing:
    """Return the key ring on disk if it is usable, or else the current one."""
    try:
        return read_successor(directory, current.zone, current)
    except ConfigError:
        return current


def zone_keys(directory: KeyDirectory, ring: KeyRing, *, is_established: bool) -> ZoneKeys:
    """Return what to publish. All keys sign the DNSKEY set, so the DS record of either is valid."""
    keys = {
        key: SigningKey(key.dnskey, str(directory.private_path(ring.zone, key)), key.created_s)
        for key in ring.keys
    }
    cds: tuple[bytes, ...] = ()
    cdnskeys: tuple[bytes, ...] = ()
    if ring.is_unsigning:
        cds = (DELETE_CDS,)
        cdnskeys = (DELETE_CDNSKEY,)
    # During a move, a CDS record would make the parent drop the old provider's DS record.
    elif is_established and ring.stage != "moving":
        cds = (ring.active_key.ds(ring.zone),)
        cdnskeys = (ring.active_key.dnskey,)
    dnskeys = tuple(sorted(ring.dnskeys))
    return ZoneKeys(
        keys[ring.active_key], tuple(keys.values()), dnskeys, DNSKEY_TTL_S, cds, cdnskeys
    )
