"""Keeps keys and tokens revoked when a node falls back to an older revision.

The files of secrets are always read from the disk. But a revision also lists who is trusted.
"""

from __future__ import annotations

import json
from dataclasses import replace

from gslb.common.json_documents import JsonObject
from gslb.config.files.revisions import Revisions
from gslb.config.files.texts import Revision
from gslb.config.files.yaml_reader import read
from gslb.config.schema.config import MAIN_FILE


def keeping_revocations(revisions: Revisions) -> Revisions:
    """Return the state with a previous revision to which the node may fall back."""
    # During a rollback, the previous one is the newer one.
    if revisions.previous.version in {"", revisions.rollback.version}:
        return revisions
    return replace(revisions, previous=without_revoked(revisions.previous, revisions.active))


def without_revoked(older: Revision, newer: Revision) -> Revision:
    """Return `older` without the credentials that `newer` has removed or replaced.

    Secrets that `newer` has only added are left out: a missing one may be why it doesn't start.
    """
    old = _settings(older)
    new = _settings(newer)
    operators = new.get("admin", {}).get("operators", {})
    if operators != old.get("admin", {}).get("operators", {}):
        old.setdefault("admin", {})["operators"] = operators
    if new.get("state", {}).get("require_signatures", True):
        old.get("state", {}).pop("require_signatures", None)
    if new.get("node_keys"):
        for name in old.get("node_keys", ()):
            old["node_keys"][name] = new["node_keys"].get(name, [])

    secrets = old.get("secrets", {})
    for name in list(secrets):
        replacement = new.get("secrets", {}).get(name)
        if secrets[name] == replacement:
            continue
        if name in {"cluster", "cookie"}:
            # Without any key, nothing would be verified.
            secrets[name] = _common(secrets[name], replacement) or replacement or secrets[name]
        elif name == "admin_token":
            del secrets[name]
        elif replacement:
            secrets[name] = replacement

    for name, zone in old.get("zones", {}).items():
        for key in zone.keys() & {"updates", "secondaries"}:
            zone[key] = _common(zone[key], new.get("zones", {}).get(name, {}).get(key))

    if old == _settings(older):
        return older  # with its comments, and a signature that other nodes can verify
    texts = older.unpack() | {MAIN_FILE: json.dumps(old, ensure_ascii=False).encode()}
    return replace(older, packed=Revision.of(texts).packed)


def _settings(revision: Revision) -> JsonObject:
    return dict(read(MAIN_FILE, revision.unpack()[MAIN_FILE]).tree)


def _common(old: object, new: object) -> list[object]:
    """Return the entries of both lists. A single value stands for a list."""
    old_entries = old if isinstance(old, list) else [old]
    new_entries = new if isinstance(new, list) else [new]
    return [entry for entry in old_entries if entry in new_entries]
