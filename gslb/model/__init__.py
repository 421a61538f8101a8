"""The immutable data types that all packages share.

This package does no I/O, reads no clock, and imports no other package. Workers read one `World`,
which consists of a `Plan` (the compiled configuration, rarely replaced) and a `Status` (which
regions and servers are up; small). Many of these types also define configuration keys; see keys.py.

Import the types from here, not from the submodules.
"""

from gslb.model.access import AccessPolicy, AccessRule, Auth, BasicAuth, ForwardAuth, NetworkSet
from gslb.model.admin_access import AdminAccess, Operator, Scope
from gslb.model.autoscaling import ScalingRule, Thresholds
from gslb.model.balancing import (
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
from gslb.model.breakers import BreakerPhase, BreakerRule, BreakerState, SlowStart
from gslb.model.builtin_limits import BuiltinLimit
from gslb.model.cors import CorsRule
from gslb.model.forwarding import Forwarding, FrontDoorMode
from gslb.model.hooks import Hook
from gslb.model.identifiers import NodeId, OverrideTarget, ServerKey, service_key
from gslb.model.limits import ConcurrencyLimit, Limits, RateLimit
from gslb.model.listeners import UNIX, KeyPair, Listener, ListenTls, ServerTls
from gslb.model.regions import (
    TTL_MAX_S,
    Address,
    Client,
    ClientNetwork,
    InternalAddresses,
    Location,
    Region,
    RegionAddresses,
)
from gslb.model.request_logs import RequestLogRule
from gslb.model.routes import (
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
from gslb.model.steering import (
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
from gslb.model.traffic_weights import (
    FULL_WEIGHT,
    Destination,
    Factor,
    PoolSpillover,
    ServicePool,
    SpilloverCause,
    TrafficWeight,
)
from gslb.model.world import (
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
from gslb.model.zones import (
    Record,
    Secondary,
    SecondaryView,
    SharedBytes,
    TsigKey,
    UpdateKey,
    Zone,
    ZoneUpdates,
)
