"""The responses of the admin API about a region's servers, and their sections of `/status`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Annotated, Literal, Self

from gslb.model.keys import doc

SettingValue = str | int | None
# Some settings of a server, by their names in ServerSettings.
PartialSettings = Mapping[str, SettingValue]
ServerOrigin = Annotated[
    Literal["declared", "registered", "orphan"],
    doc(
        "declared: configured, or discovered; registered: added at run time; "
        "orphan: its pool or its declaration no longer exists"
    ),
]
Note = Annotated[str, doc("why it is an orphan, or why its registered address is ignored")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerSettings:
    """The address and the settings of a server."""

    host: str
    port: int
    weight: int
    max_connections: Annotated[int, doc("concurrent requests from all nodes; 0 for no limit")]
    status: Annotated[str, doc("ACTIVE, INACTIVE (not used) or MAINTENANCE (no new requests)")]
    health_check_url: str | None
    timeout_ms: Annotated[int | None, doc("the timeout of its health check")]
    protocol: Annotated[str, doc("http, https or tcp")]
    priority: int

    def redacted(self) -> Self:
        """Return a copy without the query of its health check, which may hold a token."""
        path, has_query, _ = (self.health_check_url or "").partition("?")
        return replace(self, health_check_url=f"{path}?REDACTED") if has_query else self


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerDetails(ServerSettings):
    """A server with its current settings, its health, and its counters since the node started."""

    pool: str
    server_id: str
    origin: ServerOrigin
    state: Annotated[str, doc("up, standby, unknown, draining, down, inactive or unused")]
    reason: Annotated[str, doc("the reason for the state")]
    overloaded: Annotated[bool, doc("whether load shedding keeps new requests from it")] = False
    temporary_limit: Annotated[
        int | None, doc("how many requests this node lets it have, since checks have timed out")
    ] = None
    check_age_s: Annotated[float | None, doc("the time since its last health check")]
    since_s: Annotated[float | None, doc("how long it has been in this state")]
    declared: Annotated[ServerSettings | None, doc("its settings in the configuration")]
    differs: Annotated[Sequence[str], doc("the settings that differ from `declared`")]
    note: Note
    created_at: Annotated[str | None, doc("when it was registered or first changed, in ISO 8601")]
    updated_at: Annotated[str | None, doc("when it was last changed, in ISO 8601")]
    active_connections: int
    total_requests: int
    failed_requests: int
    average_response_time: Annotated[float | None, doc("in seconds")]
    cpu_usage: Annotated[float | None, doc("from 0 to 1, as the server reports it")]
    memory_usage: Annotated[float | None, doc("from 0 to 1, as the server reports it")]


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovedServer(ServerDetails):
    """A server as it was just before its removal."""

    removed: Literal[True] = True


@dataclass(frozen=True, slots=True)
class ServerList:
    """The servers of a region node."""

    servers: Sequence[ServerDetails]


@dataclass(frozen=True, slots=True)
class ServerConfirmation:
    """Whether the region's other nodes have the last change of a server, such as its removal."""

    unconfirmed_nodes: Annotated[Sequence[str], doc("those that haven't confirmed it yet")]


@dataclass(frozen=True, slots=True)
class ServerPreview:
    """The affected settings before and after a change. Null means that there is no such server."""

    before: PartialSettings | None
    after: PartialSettings | None


# Sections of /status


@dataclass(frozen=True, slots=True)
class SettingDifference:
    """A setting that was changed at run time."""

    declared: SettingValue
    effective: SettingValue


@dataclass(frozen=True, slots=True)
class RegistryEntry:
    """A server that was registered or changed at run time."""

    origin: ServerOrigin
    note: Note
    differs: Annotated[Mapping[str, SettingDifference], doc("by the name of the setting")]


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryState:
    """The database of the servers that were registered or changed at run time."""

    ok: Annotated[bool, doc("whether it can be read and written")]
    reason: Annotated[str, doc("the error, if it can't")]
    rows: int
    corrupt_files: Annotated[Sequence[str], doc("the new names of files that were replaced")]
    servers: Annotated[Mapping[str, RegistryEntry], doc("by `pool/server`")]


@dataclass(frozen=True, slots=True)
class RegistryStatus:
    """The server registry of a region node."""

    registry: RegistryState | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolDiscovery:
    """The discovery of one pool."""

    name: Annotated[str, doc("the DNS name, or the Kubernetes Service")]
    servers: Annotated[Sequence[str], doc("the ids of the discovered servers")]
    problem: Annotated[str, doc("why the last lookup failed; empty after a success")]


@dataclass(frozen=True, slots=True)
class DiscoveryStatus:
    """The pools of a region node that discover their servers."""

    discovery: Mapping[str, PoolDiscovery] = field(default_factory=dict)
