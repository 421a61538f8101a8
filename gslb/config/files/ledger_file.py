"""Saves a node's ledger of credentials. revocations.py has the rules.

Damaged state must neither stop a node nor make it forget a revocation. So each fingerprint is also
the name of an empty file, which has no content that could be damaged. Under systemd these are in
the cache directory, and so outlast the whole state directory. Either copy restores the other.
`gslb install` reads the empty files, too, so it needs no running node.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Mapping
from hashlib import blake2b
from pathlib import Path
from typing import Final

from gslb.common.events import emit
from gslb.common.json_documents import from_json, to_json
from gslb.config.files.revocations import Ledger, is_fingerprint, revoking
from gslb.store.directory import StateDirectory

LEDGER_FILE: Final = "credentials"
FOLDER_PREFIX = "revoked-"

log = logging.getLogger("gslb.state")


def revoked_in(cache: Path) -> list[str]:
    """Return the fingerprints of all nodes that use a cache directory."""
    return [name for folder in cache.glob(f"{FOLDER_PREFIX}*") for name in _listed(folder)]


def _listed(folder: Path) -> list[str]:
    try:
        names = sorted(path.name for path in folder.iterdir())
    except OSError:
        return []
    return list(filter(is_fingerprint, names))


class LedgerFile:
    """The ledger of one node. No method raises because of the disk.

    Attributes:
        ledger: The current one.
    """

    def __init__(self, state: StateDirectory, environment: Mapping[str, str]) -> None:
        self._state = state
        # Nodes of different clusters may share a cache directory.
        owner = blake2b(bytes(state.disk), digest_size=6).hexdigest()
        self._folder = Path(environment.get("CACHE_DIRECTORY") or state.disk, FOLDER_PREFIX + owner)
        saved = [Ledger()]
        state.restore(LEDGER_FILE, lambda data: saved.append(from_json(Ledger, data)))
        self._saved = saved[-1]
        self._marked = set(_listed(self._folder))
        self.ledger = revoking(self._saved, sorted(self._marked))

    def save(self, ledger: Ledger) -> None:
        """Replace the ledger. This writes to the disk only if something has changed."""
        before = set(self.ledger.revoked)
        self.ledger = ledger
        revoked = set(ledger.revoked)
        for change, which in (("revoked", revoked - before), ("restored", before - revoked)):
            if which:
                text = f"credentials are {change}: {', '.join(sorted(which))}"
                emit(log, "state file", LEDGER_FILE, change, text, level=logging.INFO)
        if ledger != self._saved:
            self._saved = ledger
            self._state.save(LEDGER_FILE, to_json(ledger))

        folder = self._folder
        with contextlib.suppress(OSError):  # the next call tries again
            for name in filter(is_fingerprint, revoked - self._marked):
                folder.mkdir(0o700, parents=True, exist_ok=True)
                (folder / name).touch(0o600)
            for name in self._marked - revoked:
                (folder / name).unlink(missing_ok=True)
            self._marked = revoked
