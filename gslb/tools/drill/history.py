"""Stores drill results as JSON files in the state directory."""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from gslb.common.json_documents import dumps, from_json, json_fields
from gslb.common.report_fields import UnixSeconds
from gslb.errors import NodeError
from gslb.tools.drill.report import DrillReport

KEPT_MAX = 500
FILE_MAX_BYTES = 1 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillResult(DrillReport):
    """A stored report.

    Attributes:
        at: The time of the drill, in Unix seconds.
        cluster: The name of the cluster, and whether the drill was local or live.
    """

    at: UnixSeconds
    cluster: str


class DrillHistory:
    """The results of past drills, in the folder `drills` of a state directory."""

    def __init__(self, state_directory: Path) -> None:
        self._folder = state_directory / "drills"

    def add(self, report: DrillReport, at: float, cluster: str) -> None:
        """Store a result, and delete all but the newest KEPT_MAX. See DrillResult.

        Raises:
            NodeError: If the result can't be written.
        """
        stamp = datetime.fromtimestamp(at, UTC).strftime("%Y%m%dT%H%M%SZ")
        result = DrillResult(**json_fields(report), at=round(at, 3), cluster=cluster)
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            temporary = self._folder / f".{stamp}.new"
            temporary.write_text(dumps(result))
            temporary.replace(self._folder / f"{stamp}-{report.region}-{report.kind}.json")
            for old in sorted(self._folder.glob("*.json"))[:-KEPT_MAX]:
                old.unlink(missing_ok=True)
        except OSError as error:
            raise NodeError(f"can't save the result in {self._folder}: {error.strerror}") from error

    def results(self) -> list[DrillResult]:
        """Return all readable results, the oldest first."""
        if not self._folder.is_dir():
            return []
        results = []
        for file in sorted(self._folder.glob("*.json")):
            with contextlib.suppress(OSError, ValueError):
                if file.stat().st_size <= FILE_MAX_BYTES:
                    results.append(from_json(DrillResult, json.loads(file.read_text())))
        return results

    @contextlib.contextmanager
    def lock(self) -> Iterator[None]:
        """Hold a lock, so that two drills can't run at the same time.

        Raises:
            NodeError: If another drill holds the lock, or the lock file can't be opened.
        """
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            lock = os.open(self._folder / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise NodeError(f"can't use {self._folder}: {error.strerror}") from error
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(lock)
            raise NodeError(
                f"another drill is running: {self._folder / 'lock'} is locked"
            ) from None
        try:
            yield
        finally:
            os.close(lock)
