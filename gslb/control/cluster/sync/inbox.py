"""Puts heartbeats and values into the table of members, and decides what to ask each server for.

No request keeps another server from being asked for long, so a server that hangs, lags or lies
hides nothing. `server` is the position of a Redis in the configuration, and `now` is monotonic.
"""

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from gslb.common.report_fields import ReportField
from gslb.common.signals import Signal
from gslb.common.tasks import Contained
from gslb.control.cluster.members import Member, Members
from gslb.control.cluster.sync.outbox import INLINE, LEAD, priority
from gslb.model.identifiers import region_of_node
from gslb.store import encoding
from gslb.store.encoding import Heartbeat, Rejected, ValueKey
from gslb.store.replay import SENDER_S, ReplayGuard
from gslb.store.senders import WATCHER
from gslb.store.signatures import Signer

OVERDUE_S = 1.25  # all servers are asked for a heartbeat or a value that has taken this long
READS_MAX = 64  # values that one round asks for
# A large value is also downloaded from a second server after HEDGE_S, and from the same one again
# after RETRY_S.
HEDGE_S = 2.0
RETRY_S = 5.0
DOWNLOADS_MAX = 2  # of one value at once; on a slow link, more would all time out


@dataclass(slots=True)
class _Missing:
    """A value of which the sender has announced a newer version.

    Attributes:
        version: The oldest one that is accepted. It stays while the value changes further, or one
            that changes faster than it travels would never arrive.
        asked_at: By server, when it last replied to a request for it.
        download_at: By server, when its last download began.
    """

    key: ReportField[object]
    version: int
    since: float
    asked_at: dict[int, float] = field(default_factory=dict)
    download_at: dict[int, float] = field(default_factory=dict)


@dataclass(slots=True)
class _Peer:
    """One incarnation of a sender.

    Attributes:
        source: The server whose round was last the first to deliver a heartbeat.
        versions: Those of the values that have arrived, by name.
    """

    table: Members
    member: Member
    heartbeat: Heartbeat
    source: int | None = None
    versions: dict[str, int] = field(default_factory=dict)
    missing: dict[str, _Missing] = field(default_factory=dict)


class Inbox:
    """What this node has of the others, and what it lacks.

    Attributes:
        watchers: The Kubernetes watchers, which aren't members.
        invalid: Sent with a node, the name of a value, and the number of entries dropped from it.
    """

    def __init__(
        self,
        members: Members,
        fields: Collection[ReportField[object]],
        signer: Signer,
        replays: ReplayGuard,
    ) -> None:
        self.watchers = Members(members.node, has_store=members.has_store)
        self.invalid: Signal[[str, str, int]] = Signal()
        self._members = members
        self._fields = {encoding.value_id(key.name): key for key in fields}
        self._signer = signer
        self._replays = replays
        self._peers: dict[str, _Peer] = {}
        self._downloads: list[ValueKey] = []  # in progress
        self._wanted: set[tuple[str, str]] = set()

    def read_again(self) -> None:
        """Fetch all values again, after a change of who may send what."""
        self._peers.clear()

    def refresh(self, now: float) -> None:
        """Forget the senders that are gone, and follow a change of `Members.wanted`."""
        self._members.expire(now)
        self._members.forget_retired(self._signer.senders.lists, now)
        self.watchers.expire(now)
        self._peers = {
            node: peer
            for node, peer in self._peers.items()
            if now - peer.member.heard_at <= SENDER_S and peer.member.node in peer.table.known
        }
        if self._wanted != self._members.wanted:
            self._wanted = set(self._members.wanted)
            for peer in self._peers.values():
                self._update(peer, {}, now)

    # Heartbeats

    def cursors(self, server: int, now: float, *, is_nearest: bool) -> bytes:
        """Return the oldest heartbeat of each sender that a server should return."""
        cursors = []
        for node, peer in self._peers.items():
            is_overdue = now - peer.member.heard_at > OVERDUE_S
            lead = 1 if is_nearest or is_overdue or peer.source == server else LEAD
            incarnation, sequence = peer.heartbeat.order
            cursors.append(encoding.cursor(node, incarnation, sequence + lead))
        return b"".join(sorted(cursors, reverse=True))  # if checksums collide, the lower one counts

    def receive_heartbeat(
        self, node: str, data: bytes, server: int | None, now: float, now_ms: int
    ) -> Heartbeat | None:
        """Record a heartbeat, and return it if it is new. `server` is None for a notification.

        Raises:
            Rejected: It is invalid, or may be a replay.
        """
        order = encoding.claimed_order(data)
        if node == self._members.node or self._replays.is_outdated(node, order, now):
            return None
        heartbeat = encoding.decode_heartbeat(data, node, self._signer)
        if not self._replays.accept(heartbeat, now):
            raise Rejected("unproven")

        table = self.watchers if node.startswith(WATCHER) else self._members
        name = node.removeprefix(WATCHER)
        known = table.known.get(name)
        if known and heartbeat.is_signed and not known.is_signed:
            self._peers.pop(node, None)
            table.record_values(known, {})  # anyone may have written them
        member = table.record_heartbeat(
            name, now, ahead_ms=heartbeat.now_ms - now_ms, is_signed=heartbeat.is_signed
        )
        peer = self._follow(table, member, heartbeat, now)
        if server is not None:
            peer.source = server
        return heartbeat

    def _follow(self, table: Members, member: Member, heartbeat: Heartbeat, now: float) -> _Peer:
        peer = self._peers.get(heartbeat.node)
        if peer is None or peer.heartbeat.incarnation != heartbeat.incarnation:
            peer = self._peers[heartbeat.node] = _Peer(table, member, heartbeat)
            member.has_values = False
            self._update(peer, heartbeat.inline, now)
            return peer
        previous = peer.heartbeat
        peer.heartbeat = heartbeat
        if heartbeat.inline != previous.inline:
            self._update(peer, heartbeat.inline, now)
        elif heartbeat.versions != previous.versions:
            self._update(peer, {}, now)
        return peer

    # Values

    def reads(self, server: int, now: float, *, is_nearest: bool) -> dict[ValueKey, int]:
        """Return the values to ask a server for. Those that it has failed to supply come last."""
        candidates = [
            (
                (missing.asked_at.get(server, -math.inf), priority(name), missing.since),
                ValueKey(node, peer.heartbeat.incarnation, name),
                missing.version,
            )
            for node, peer in self._peers.items()
            for name, missing in peer.missing.items()
            if is_nearest or missing.key.is_urgent or now - missing.since > OVERDUE_S
        ]
        return {key: version for _, key, version in sorted(candidates)[:READS_MAX]}

    def should_hurry(self, server: int) -> bool:
        """Whether something waits for a value for which this server wasn't asked yet."""
        return any(
            missing.key.is_urgent or not peer.member.has_values
            for peer in self._peers.values()
            for missing in peer.missing.values()
            if server not in missing.asked_at
        )

    def record_request(self, key: ValueKey, server: int, now: float) -> None:
        if missing := self._missing(key):
            missing.asked_at[server] = now

    def start_download(self, key: ValueKey, server: int, now: float) -> bool:
        """Return whether to download a large value from a server. If so, call `end_download`."""
        missing = self._missing(key)
        if missing is None or self._downloads.count(key) >= DOWNLOADS_MAX:
            return False
        for other, began_at in missing.download_at.items():
            if now - began_at < (RETRY_S if other == server else HEDGE_S):
                return False
        missing.download_at[server] = now
        self._downloads.append(key)
        return True

    def end_download(self, key: ValueKey) -> None:
        self._downloads.remove(key)

    def receive_value(self, key: ValueKey, data: bytes, now: float) -> None:
        """Record a value, unless it is outdated. Raises Rejected if it is invalid."""
        missing = self._missing(key)
        if missing is None:
            return
        peer = self._peers[key.node]
        version, document = encoding.decode_value(
            data, key, self._signer, must_be_signed=peer.heartbeat.is_signed
        )
        if version >= missing.version:
            peer.versions[key.name] = version
            del peer.missing[key.name]
            self._update(peer, {key.name: document}, now)

    def _missing(self, key: ValueKey) -> _Missing | None:
        peer = self._peers.get(key.node)
        if peer is None or peer.heartbeat.incarnation != key.incarnation:
            return None
        return peer.missing.get(key.name)

    def _update(self, peer: _Peer, documents: Mapping[str, object], now: float) -> None:
        """Bring a member's values into line with its heartbeat and with newly arrived JSON."""
        keys = {name: key for name, key in INLINE.items() if name in peer.heartbeat.inline}
        missing = {}
        for value_id, version in peer.heartbeat.versions.items():
            key = self._fields.get(value_id)
            if key is not None and self._needs(peer.member, key):
                keys[key.name] = key
                if version > peer.versions.get(key.name, 0):
                    missing[key.name] = peer.missing.get(key.name) or _Missing(key, version, now)
        peer.missing = missing
        peer.versions = {name: version for name, version in peer.versions.items() if name in keys}

        member = peer.member
        member.has_values |= all(
            name in peer.versions or keys[name].readers == "on_demand" for name in missing
        )
        member.missing_since = {name: each.since for name, each in missing.items()}
        values = {name: value for name, value in member.values.items() if name in keys}
        member.invalid &= keys.keys() - documents.keys()
        for name, document in documents.items():
            if name in keys:
                self._validate_into(values, member, keys[name], document)
        peer.table.record_values(member, values)

    def _needs(self, member: Member, key: ReportField[object]) -> bool:
        if not self._signer.senders.may_send(member.node, key):
            return False
        match key.readers:
            case "all":
                return True
            case "edges":
                return not region_of_node(self._members.node)
            case "region":
                return member.region == region_of_node(self._members.node)
            case "on_demand":
                return any((key.name, of) in self._wanted for of in (member.region, member.node))

    def _validate_into(
        self, values: dict[str, object], member: Member, key: ReportField[object], document: object
    ) -> None:
        node = member.node
        with Contained(f"the value {key.name} of {node}"):
            result = key.validate(self._signer.senders.authorized(node, key.name, document))
            if result.dropped:
                member.invalid.add(key.name)
                self.invalid.send(node, key.name, result.dropped)
            # The previous value stays, unless it is a vote, which would then count as fresh.
            is_unusable = result.dropped and result.value is key.default and key.name not in INLINE
            if not is_unusable and (key.name, result.value) not in values.items():
                values[key.name] = result.value
