"""The request bodies of the admin API for servers. They also validate the registry's rows."""

from typing import Annotated, Literal

from annotated_types import Ge, Le
from pydantic import AfterValidator, ValidationError

from gslb.admin.request_schema import first_problem
from gslb.common.lww_map import TIME_MAX_MS
from gslb.common.report_fields import NAME_MAX
from gslb.config.schema.pool import WEIGHT_MAX, ServerSection
from gslb.control.balancing.servers.overlay import CHANGEABLE
from gslb.control.balancing.servers.responses import PartialSettings
from gslb.control.plans.pools import split_check_url
from gslb.model import Registration
from gslb.model.keys import StrictModel, doc, refusal
from gslb.model.types import PORT_MAX, Name, ServerHost, ServerId

CONNECTIONS_MAX = 1_000_000
TIMEOUT_MAX_MS = 3_600_000
PRIORITY_MAX = 100
AS_CONFIGURED = doc("the same key as in the configuration")


def _check_url(text: str) -> str:
    try:
        split_check_url(text)
    except ValueError as error:
        raise refusal(str(error)) from None
    return text


class ServerChange(StrictModel):
    """The changeable settings of a server. Null restores the configured value or the default."""

    weight: Annotated[Annotated[int, Ge(0), Le(WEIGHT_MAX)] | None, AS_CONFIGURED] = None
    max_connections: Annotated[Annotated[int, Ge(0), Le(CONNECTIONS_MAX)] | None, AS_CONFIGURED] = (
        None
    )
    health_check_url: Annotated[
        Annotated[str, AfterValidator(_check_url)] | None,
        doc("the URL of its own health check: `/path`, or `http://host:port/path`"),
    ] = None
    timeout_ms: Annotated[
        Annotated[int, Ge(10), Le(TIMEOUT_MAX_MS)] | None, doc("the timeout of its health check")
    ] = None
    protocol: Annotated[
        Literal["http", "https", "tcp"] | None,
        doc("for requests and health checks; with tcp, a check only opens a connection"),
    ] = None
    priority: Annotated[Annotated[int, Ge(0), Le(PRIORITY_MAX)] | None, AS_CONFIGURED] = None
    status: Annotated[
        Literal["ACTIVE", "INACTIVE", "MAINTENANCE"] | None,
        doc("an inactive server isn't used; one in maintenance gets no new requests"),
    ] = None

    def changes(self) -> PartialSettings:
        """Return the settings that the request contains, including explicit nulls."""
        return {name: getattr(self, name) for name in CHANGEABLE if name in self.model_fields_set}


class NewServer(ServerChange):
    """A server to register. Its `server_id` defaults to `host:port`, as in the configuration."""

    pool: Annotated[Name, doc("the name of a configured pool")]
    server_id: Annotated[ServerId | None, doc("its name; default: `host:port`")] = None
    host: Annotated[ServerHost, doc("an IP address or a host name")]
    port: Annotated[int, Ge(1), Le(PORT_MAX), doc("the port")]

    @property
    def id(self) -> str:
        """`server_id` or its default."""
        return self.server_id or ServerSection(host=self.host, port=self.port).name


def validation_error(row: Registration) -> str:
    """Return why a row of the registry is invalid; "" if it is valid."""
    if not all(0 < len(name) <= NAME_MAX and name.isprintable() for name in row.key):
        return "its pool or its id is not a name"
    times = row.created_at, row.updated_at
    if not all(isinstance(at, int | float) and 0 <= at <= TIME_MAX_MS // 1000 for at in times):
        return "its times are not in Unix seconds"
    if (row.host is None) != (row.port is None):
        return "it has only a host or a port"
    settings = {name: getattr(row, name) for name in CHANGEABLE}
    model = ServerChange if row.host is None else NewServer
    if row.host is not None:
        settings |= {
            "pool": row.pool,
            "server_id": row.server_id,
            "host": row.host,
            "port": row.port,
        }
    try:
        model.model_validate(settings)
    except ValidationError as error:
        return ": ".join(first_problem(error, model))
    return ""
