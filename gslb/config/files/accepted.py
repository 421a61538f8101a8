"""The configuration that a node has accepted, saved in its state directory for the next start."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any, Final

from gslb.common.json_documents import JsonObject
from gslb.config.files.texts import PackedTexts
from gslb.store.directory import StateDirectory

STATE_FILE: Final = "configuration"
BUNDLE_FILE: Final = "bundle"  # the newest bundle that the node knows, even if it doesn't use it
AUTHOR_MAX = 100  # characters
VERSION_MAX = 64
NOTHING = PackedTexts()


@dataclass(frozen=True, slots=True)
class Rollback:
    """An operator's rollback of a configuration, on all nodes. The latest one applies.

    Attributes:
        version: The version that was rolled back, or "" for none.
        at_ms: When, as Unix time.
        author: The operator.
    """

    version: str = ""
    at_ms: int = 0
    author: str = ""

    def to_json(self) -> list[str | int]:
        return [self.version, self.at_ms, self.author]

    @classmethod
    def from_json(cls, data: Any) -> Rollback:
        """Invert `to_json`. Raise `ValueError` or `TypeError` for invalid data."""
        version, at_ms, author = data
        return cls(str(version)[:VERSION_MAX], int(at_ms), str(author)[:AUTHOR_MAX])


NO_ROLLBACK = Rollback()


@dataclass(frozen=True, slots=True)
class Accepted:
    """A node's current and previous configuration, and the state of its rollout.

    Attributes:
        current: The active configuration.
        previous: The one before it.
        pending: The version of a new configuration that waits for the canary, or was refused.
        rollback: The latest rollback by an operator.
        auto_rolled_back: The version that this node rolled back by itself, because its servers were
            down with it.
    """

    current: PackedTexts = NOTHING
    previous: PackedTexts = NOTHING
    pending: str = ""
    rollback: Rollback = NO_ROLLBACK
    auto_rolled_back: str = ""

    def using(self, texts: PackedTexts) -> Accepted:
        """Return the state after applying ``texts``. ``previous`` changes only with the version."""
        previous = self.previous if texts.version == self.current.version else self.current
        return replace(self, current=texts, previous=previous, pending="")

    def to_json(self) -> JsonObject:
        return {
            "current": self.current.to_json(),
            "previous": self.previous.to_json(),
            "pending": self.pending,
            "rollback": self.rollback.to_json(),
            "auto_rolled_back": self.auto_rolled_back,
        }

    @classmethod
    def from_json(cls, data: JsonObject) -> Accepted:
        """Invert `to_json`, accepting {}. Raise `KeyError`, `ValueError` or `TypeError`."""
        if not data:
            return cls()
        return cls(
            current=PackedTexts(*map(str, data["current"])),
            previous=PackedTexts(*map(str, data["previous"])),
            pending=str(data["pending"]),
            rollback=Rollback.from_json(data["rollback"]),
            auto_rolled_back=str(data["auto_rolled_back"]),
        )

    @classmethod
    def saved(cls, directory: StateDirectory) -> Accepted:
        """Read the saved state. It is empty if the state directory is new."""
        states = [cls()]
        directory.restore(STATE_FILE, lambda data: states.append(cls.from_json(data)))
        return states[-1]
