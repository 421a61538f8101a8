"""The immutable data types that all packages share.

This package does no I/O, reads no clock, and imports no other package. Workers read one `World`,
which consists of a `Plan` (the compiled configuration, rarely replaced) and a `Status` (which
regions and servers are up; small). Many of these types also define configuration keys; see keys.py.

Import the types from here, not from the submodules.
"""

lazy from gslb.model.access import (
    AccessPolicy,
    AccessRule,
    Auth,
    BasicAuth,
    ForwardAuth,
    NetworkSet,
)
lazy from gslb.model.admin_access import AdminAccess, Operator, Scope
lazy from gslb.model.autoscaling import ScalingRule, Thresholds
lazy from gslb.model.balancing import (
    ACTIVE,
    INACTIVE,
    MAINTENANCE,
    WHOLE_LIMIT,
    Algorithm,
    Balancer,
    Buffers,
    Connections,
    Discovery,
    HealthCheck,
    LimitShare,
    Picker,
    Pool,
    Queue,
    RegionFailoverRule,
    Registration,
    Retries,
    Server,
    ServiceNames,
    SessionCookie,
    Sticky,
    Timeouts,
)
lazy from gslb.model.breakers import BreakerPhase, BreakerRule, BreakerState, SlowStart
lazy from gslb.model.builtin_limits import BuiltinLimit
lazy from gslb.model.cors import CorsRule
lazy from gslb.model.forwarding import Forwarding, FrontDoorMode
lazy from gslb.model.hooks import Hook
lazy from gslb.model.identifiers import NodeId, OverrideTarget, ServerKey, service_key
lazy from gslb.model.limits import ConcurrencyLimit, Limits, RateLimit
lazy from gslb.model.listeners import UNIX, KeyPair, Listener, ListenTls, ServerTls
lazy from gslb.model.regions import (
    TTL_MAX_S,
    Address,
    Client,
    ClientNetwork,
    InternalAddresses,
    Location,
    Region,
    RegionAddresses,
)
lazy from gslb.model.request_logs import RequestLogRule
lazy from gslb.model.routes import (
    UNLIMITED_BYTES,
    Buffering,
    CompressionRule,
    Condition,
    HeadEdits,
    Mirror,
    Redirect,
    Respond,
    Rewrite,
    Route,
    RouteTimeouts,
    Split,
)
lazy from gslb.model.steering import (
    Candidate,
    Decision,
    Note,
    OutageRule,
    Policy,
    PolicyResult,
    Service,
    Spillover,
    State,
    WhenAllDown,
    below,
    closest,
    host_of,
)
lazy from gslb.model.traffic_weights import (
    FULL_WEIGHT,
    Destination,
    Factor,
    PoolSpillover,
    ServicePool,
    SpilloverCause,
    TrafficWeight,
)
lazy from gslb.model.world import (
    RECONNECT_ROUND_S,
    GeoSource,
    Leadership,
    Plan,
    RegionStatus,
    ServerFlags,
    StartWait,
    Status,
    TemporaryLimit,
    World,
    service_of,
)
lazy from gslb.model.zones import (
    Record,
    Secondary,
    SecondaryView,
    SharedBytes,
    TsigKey,
    UpdateKey,
    Zone,
    ZoneUpdates,
)
