"""Generates the keys with which nodes sign their reports, and the tokens of operators."""

import base64
import secrets
from dataclasses import dataclass

from gslb.store.signatures import load_private_key


@dataclass(frozen=True, slots=True)
class NodeKeyPair:
    """An Ed25519 key pair: the private key in hexadecimal, and the public key in Base64."""

    private: str
    public: str


def generate_key_pair() -> NodeKeyPair:
    """Generate the signing key of a node."""
    private = secrets.token_hex(32)
    return NodeKeyPair(private, public_key_of(private))


def public_key_of(private: str) -> str:
    """Return the public key that belongs to `secrets.node`."""
    return base64.b64encode(load_private_key(private).public_key().public_bytes_raw()).decode()


def new_token() -> str:
    """Generate a random token for the admin API."""
    return f"gslb_{secrets.token_urlsafe(32)}"
