"""Fingerprints of the configuration and the keys, which must be equal on all nodes.

They ignore comments, the order of keys, and settings that may differ between hosts: sockets, paths,
logs and the nearest Redis. Everything is hashed with the cluster's key (BLAKE2b, RFC 7693), so that
a reader of the store can't guess a short secret.
"""

import dataclasses
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum
from functools import cache, partial
from hashlib import blake2b
from types import NoneType
from typing import Any, get_args, get_type_hints

from pydantic import AfterValidator, BaseModel

from gslb.config.schema.config import Config
from gslb.model.keys import Hint
from gslb.model.passwords import Users
from gslb.model.types import path

REGIONS_MAX = 64  # regions with their own fingerprint; a report has little room for more
_PERSONALIZATION = b"gslb-compare"  # signatures use the same secret with a different one
_DIGEST_BYTES = 6
# A field with one of these annotations is a path or a secret, and may differ between hosts.
_PER_HOST_MARKS = (
    AfterValidator(path),
    Hint("secret"),
    Hint("secret, or a list of them"),
    Hint("URL or secret"),
)
# Keys that may differ between hosts, by section. `secrets` have their own fingerprints.
_PER_HOST_KEYS = {
    "Config": {"state", "edge", "edges", "secrets", "log", "regions", "zone_images", "tolerated"},
    "AcmeSection": {"edge_accounts"},
    "AlertsSection": {"receivers"},
    "BalancerSection": {"workers", "listen", "admin", "access_log"},
}


def fingerprints(config: Config, *, edge: bool) -> dict[str, str]:
    """Return a node's fingerprints by kind; see `KINDS` in control/cluster/nodes/differences.py."""
    config = config.as_written()
    secrets = config.secrets
    fingerprint = partial(_fingerprint, secrets.cluster)
    images = {origin: image.digest for origin, image in config.zone_images.items()}
    # The notes have paths, and a cached zone has none. Leaving their key out would change every
    # fingerprint.
    settings = config.model_copy(update={"zone_notes": ()})
    result = {"configuration": fingerprint(settings, images, tuple(config.regions))}
    names = list(config.regions)
    result |= {f"region {name}": fingerprint(config.regions[name]) for name in names[:REGIONS_MAX]}
    if names[REGIONS_MAX:]:
        result["regions"] = fingerprint([config.regions[name] for name in names[REGIONS_MAX:]])
    if not secrets.cluster:
        return result
    result["cluster_key"] = fingerprint("")
    result["old_cluster_keys"] = fingerprint(sorted(secrets.cluster[1:]))
    if secrets.cookie or not edge:  # an edge can do without it
        result["cookie"] = fingerprint(secrets.cookie)
    if edge:
        result["dns_cookie"] = fingerprint(secrets.dns_cookie)
        result["update_keys"] = fingerprint(
            {
                f"{origin} {entry.key}": entry.secret
                for origin, zone in config.zones.items()
                for entries in (zone.updates, zone.secondaries)
                for entry in entries
            }
        )
    return result


def users_fingerprint(users: Users, cluster_keys: Sequence[str]) -> str:
    """Return the fingerprint of a password file, whatever its comments and the order of its lines.

    Without a cluster key, anybody could test guesses against it, so it then covers only the names.
    """
    return _fingerprint(cluster_keys, users.hashes if cluster_keys else set(users.hashes))


def _fingerprint(cluster_keys: Sequence[str], *values: object) -> str:
    secret = "".join(cluster_keys[:1]).encode()
    key = blake2b(secret, digest_size=32, person=_PERSONALIZATION).digest()
    data = _canonical(values).encode()
    return blake2b(data, digest_size=_DIGEST_BYTES, key=key, person=_PERSONALIZATION).hexdigest()


def _canonical(value: Any) -> str:
    """Serialize a value to a text that is the same on every node."""
    kind: Any = type(value)
    return _serializer(kind)(value)


@cache
def _serializer(kind: type[Any]) -> Callable[[Any], str]:
    """Return `_canonical` for the values of one type. A large configuration has a million."""
    if issubclass(kind, NoneType | str | bytes | int | float) and not issubclass(kind, Enum):
        return repr
    if issubclass(kind, Mapping):
        return _canonical_mapping
    if issubclass(kind, tuple | list):
        return lambda value: "[" + ",".join(map(_canonical, value)) + "]" if value else "[]"
    if issubclass(kind, set | frozenset):
        return lambda value: "{" + ",".join(sorted(map(_canonical, value))) + "}"
    if issubclass(kind, re.Pattern):
        return lambda value: repr(value.pattern)
    return _object_serializer(kind)


def _canonical_mapping(value: Mapping[Any, Any]) -> str:
    items = [f"{_canonical(key)}:{_canonical(item)}" for key, item in value.items()]
    return "{" + ",".join(sorted(items)) + "}"


def _object_serializer(kind: type[Any]) -> Callable[[Any], str]:
    if issubclass(kind, Enum):
        return lambda value: f"{kind.__name__}({value.name})"
    names = _compared_fields(kind)
    # Most fields of a section hold the very object that is their default.
    fields = kind.model_fields if issubclass(kind, BaseModel) else {}
    defaults = {name: fields[name].default if name in fields else None for name in names}
    rows = [(name, default, f"{name}={_canonical(default)}") for name, default in defaults.items()]

    def serialize(value: Any) -> str:
        texts = [
            text if (item := getattr(value, name)) is default else f"{name}={_canonical(item)}"
            for name, default, text in rows
        ]
        return f"{kind.__name__}({','.join(texts)})"

    return serialize


def _compared_fields(kind: type[Any]) -> tuple[str, ...]:
    """Return the fields of a section or dataclass that must be equal on all nodes."""
    if issubclass(kind, BaseModel):
        types = {
            name: (field.annotation, *field.metadata) for name, field in kind.model_fields.items()
        }
    elif dataclasses.is_dataclass(kind):
        hints = get_type_hints(kind, include_extras=True)
        types = {
            field.name: (hints[field.name],) for field in dataclasses.fields(kind) if field.compare
        }
    else:
        return ()
    per_host = _PER_HOST_KEYS.get(kind.__name__, set())
    return tuple(
        name
        for name, parts in types.items()
        if name not in per_host
        and not any(mark in _PER_HOST_MARKS for part in parts for mark in _type_parts(part))
    )


def _type_parts(part: Any) -> Iterator[Any]:
    """Yield a type, its arguments and its `Annotated` metadata, recursively."""
    yield part
    for inner in (*get_args(part), *getattr(part, "__metadata__", ())):
        yield from _type_parts(inner)
