"""An old worker's side of runtime/old_worker_channel.py."""

import logging
from collections.abc import Collection, Mapping
from dataclasses import replace

from gslb.common.text import some_names
from gslb.model import Pool, RegionStatus, ServerFlags, State, Status
from gslb.runtime.messages import PauseProgress
from gslb.runtime.old_worker_channel import (
    OldWorkerReport,
    OldWorkerStatus,
    report_mailbox,
    server_addresses,
    status_mailbox,
)
from gslb.runtime.old_worker_table import OldWorkerTable

STATUS_STALE_S = 60.0  # by then, WebSockets have left, and ordinary requests have ended

log = logging.getLogger("gslb.worker")


class StatusFollower:
    """Keeps the Status of an old worker up to date, and reports its part in pauses.

    There may be no news of a server: the new Plan lacks it, or the worker can't read what the new
    version writes. It then keeps its last state. But it might be a demoted primary, so in a pool
    with `close_on_down` it counts as down after STATUS_STALE_S.
    """

    def __init__(
        self, table: OldWorkerTable, pid: int, pools: Collection[Pool], status: Status, now: float
    ) -> None:
        self._pid = pid
        self._inbox = status_mailbox(table)
        self._outbox = report_mailbox(table, table.indexes()[pid])
        self._addresses = server_addresses(*pools)
        self._closing = set(server_addresses(*(pool for pool in pools if pool.close_on_down)))
        self._status = status
        self._message: OldWorkerStatus | None = None
        self._progress: dict[str, PauseProgress] = {}  # by service
        self.internal_connections: Mapping[str, int] = {}  # for the next report

        self._heard_at = now
        self._unlisted: set[str] = set()  # those of `_closing` that the new Plan lacks
        self._all_listed_at = now
        self._expired: set[str] = set()

    def record(self, progress: PauseProgress) -> None:
        """Add the worker's counts for a pause to its next report."""
        self._progress[progress.service] = progress

    def poll(self, now: float) -> Status | None:
        """Exchange messages with control. Return the worker's new Status, if there is one."""
        previous = self._status
        message = self._inbox.read()
        # A message from before the handover is left over from an earlier restart.
        if message is not None and self._inbox.written_at > self._heard_at:
            self._heard_at = self._inbox.written_at
            if message is not self._message:
                self._apply(message)
            if not self._unlisted:
                self._all_listed_at = self._heard_at
        if self._message is not None:
            pauses = {progress.id: progress.counts for progress in self._progress.values()}
            self._outbox.write(OldWorkerReport(self._pid, pauses, self.internal_connections), now)

        expired = self._without_news(now)
        if self._status is previous and expired == self._expired:
            return None
        if added := expired - self._expired:
            text = "an old worker has had no state of %s for %g s, and closes their connections"
            log.warning(text, some_names(sorted(added)), STATUS_STALE_S)
        self._expired = expired
        flags = {
            key: one._replace(is_kept_open=False) if key in expired else one
            for key, one in self._status.server_flags.items()
        }
        return replace(
            self._status,
            servers={**self._status.servers, **dict.fromkeys(expired, State.DOWN)},
            server_flags=flags,
        )

    def _apply(self, message: OldWorkerStatus) -> None:
        listed = {key for key, _ in self._addresses.items() & message.addresses.items()}
        servers = {key: state for key, state in self._status.servers.items() if key not in listed}
        servers |= {key: state for key, state in message.servers.items() if key in listed}
        known = self._status.server_flags
        flags = {
            key: known.get(key, ServerFlags())._replace(
                may_fail_open=key in message.fail_open, is_kept_open=key in message.keep_open
            )
            for key in (*known, *message.fail_open, *message.keep_open)
        }
        self._message = message
        self._unlisted = self._closing - listed
        self._status = replace(
            self._status,
            servers=servers,
            server_flags={key: one for key, one in flags.items() if any(one)},
            leaders=message.leaders,
            paused=message.paused,
            regions={name: RegionStatus(state) for name, state in message.regions.items()},
            held=message.held,
            draining=message.draining,
            session_share=message.session_share,
        )

    def _without_news(self, now: float) -> set[str]:
        if now - self._heard_at >= STATUS_STALE_S:
            return self._closing
        return self._unlisted if now - self._all_listed_at >= STATUS_STALE_S else set()
