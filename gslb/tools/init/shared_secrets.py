"""Generates the secrets that all hosts share, and replaces them while the cluster runs.

Each of these files may have several entries, of which the first is used and all are accepted. So
the hosts first accept a new one, then use it, and then drop the old ones. All hosts must have the
result of one stage before any gets the next.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable, Mapping

from gslb.tools.init import redis_files

# From the entries of a file and an unused one, a stage returns the new entries.
Stage = Callable[[list[str], str], list[str]]

_ENTRY = re.compile(r"-----BEGIN [A-Z ]++-----[^-]++-----END [A-Z ]++-----|[^\r\n]++")


def new_shared_secrets() -> dict[str, str]:
    """Return their texts by file name."""
    keys = {name: f"{secrets.token_hex(32)}\n" for name in ("cluster.key", "cookie.key")}
    return keys | redis_files.client_files()


def accept_new(entries: list[str], unused: str) -> list[str]:
    """The first stage."""
    return [*entries, unused]


def use_new(entries: list[str], _: str) -> list[str]:
    """The second stage."""
    return [entries[-1], *entries[:-1]]


def drop_old(entries: list[str], _: str) -> list[str]:
    """The last stage."""
    return entries[:1]


def after(stage: Stage, files: Mapping[str, str]) -> dict[str, str]:
    """Return the texts of these shared secrets after a stage."""
    unused = new_shared_secrets()
    return {
        name: "\n".join(stage(_ENTRY.findall(text), unused[name].strip())) + "\n"
        for name, text in files.items()
    }
