"""Finds out whether a host belongs to a service that doesn't list this region.

proxy/regions/boundary.py acts on that, and `gslb check` asks the same.
"""

from collections.abc import Mapping

from gslb.http.request import host_name
from gslb.model import closest
from gslb.model.balancing import ForeignHost

type ForeignTable = Mapping[str, ForeignHost | None]


def foreign_host(host: str, table: ForeignTable) -> ForeignHost | None:
    """Look up a lower-case host, which may have a port, in `RegionFailoverRule.foreign_hosts`."""
    return table.get(host if host in table else closest(host_name(host), table))
