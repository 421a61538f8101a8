"""The public DNSSEC keys of a zone, and the stage of their rollover: see docs/reference/dnssec.md."""

import base64
import hashlib
from dataclasses import dataclass
from functools import lru_cache
from typing import Literal

ALGORITHM = 13  # ECDSA P-256 with SHA-256 (RFC 6605)
DNSKEY_BYTES = 68
DNSKEY_TTL_S = 3600
FOREIGN_KEYS_MAX = 8
KEY_TAGS_CACHED = 1024
SHA_256 = 2
_DIGESTS = {1: "sha1", SHA_256: "sha256", 4: "sha384"}

Stage = Literal["signed", "moving", "published", "switched", "removing", "released"]


@lru_cache(maxsize=KEY_TAGS_CACHED)
def key_tag(dnskey: bytes) -> int:
    """Compute the tag of a key from the data of its DNSKEY record (RFC 4034 Appendix B)."""
    total = 256 * sum(dnskey[::2]) + sum(dnskey[1::2])
    return (total + (total >> 16)) & 0xFFFF


@dataclass(frozen=True, slots=True)
class PublicKey:
    """A public key. `data` is that of its DNSKEY record in Base64, and `created_s` Unix time."""

    data: str
    created_s: int = 0

    def __post_init__(self) -> None:
        if len(self.dnskey) != DNSKEY_BYTES or self.dnskey[3] != ALGORITHM:
            raise ValueError(f"a key doesn't have the algorithm {ALGORITHM} (ECDSAP256SHA256)")

    @classmethod
    def of(cls, dnskey: bytes, created_s: int = 0) -> PublicKey:
        return cls(base64.b64encode(dnskey).decode(), created_s)

    @property
    def dnskey(self) -> bytes:
        return base64.b64decode(self.data, validate=True)

    @property
    def tag(self) -> int:
        return key_tag(self.dnskey)

    def ds(self, zone: str, digest_type: int = SHA_256) -> bytes:
        """Return the data of the key's DS record (RFC 4034 §5.1)."""
        owner = b"".join(bytes([len(label)]) + label for label in f"{zone}.".encode().split(b"."))
        digest = hashlib.new(_DIGESTS[digest_type], owner + self.dnskey).digest()
        return self.tag.to_bytes(2) + bytes([ALGORITHM, digest_type]) + digest

    def all_ds(self, zone: str) -> frozenset[bytes]:
        """Return its DS records with all digest types, since a registry may choose any."""
        return frozenset(self.ds(zone, digest_type) for digest_type in _DIGESTS)


@dataclass(frozen=True, slots=True)
class KeyRing:
    """The content of the file ZONE.json, which only `gslb dnssec` changes.

    Attributes:
        identity: A random text, which tells apart the results of two runs of `gslb dnssec init`.
        serial: Increases with each change.
        keys: Our key; during a rollover, the old one and then the new one.
        foreign_keys: The keys of the provider from which the zone is moving here.
    """

    zone: str
    identity: str
    serial: int
    stage: Stage
    keys: tuple[PublicKey, ...]
    foreign_keys: tuple[PublicKey, ...] = ()

    def __post_init__(self) -> None:
        if len(self.keys) != (2 if self.stage in {"published", "switched"} else 1):
            raise ValueError(f"the number of keys is wrong for the stage {self.stage}")
        if len(self.foreign_keys) > FOREIGN_KEYS_MAX:
            raise ValueError(f"there are more than {FOREIGN_KEYS_MAX} keys of another provider")

    @property
    def active_key(self) -> PublicKey:
        """The key that signs the zone, and whose DS record belongs into the parent zone."""
        return self.keys[1 if self.stage == "switched" else 0]

    @property
    def dnskeys(self) -> frozenset[bytes]:
        return frozenset(key.dnskey for key in (*self.keys, *self.foreign_keys))

    @property
    def valid_ds(self) -> frozenset[bytes]:
        """The DS records by which resolvers can validate our answers."""
        return frozenset(ds for key in self.keys for ds in key.all_ds(self.zone))

    @property
    def is_unsigning(self) -> bool:
        return self.stage in {"removing", "released"}

    @property
    def digest(self) -> str:
        """Identifies this version of the file."""
        keys = " ".join(key.data for key in (*self.keys, *self.foreign_keys))
        text = f"{self.identity} {self.serial} {self.stage} {keys}"
        return hashlib.blake2b(text.encode(), digest_size=4).hexdigest()
