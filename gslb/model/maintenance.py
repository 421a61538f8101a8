"""What control tells the workers about `gslb maintenance`."""

from typing import NamedTuple


class MaintenancePage(NamedTuple):
    """The clients of a service get its 503 page.

    Attributes:
        ends_unix_s: The planned end, for `Retry-After`. Only a new Status ends the maintenance.
        excepted: The networks whose clients still reach the servers.
    """

    ends_unix_s: int
    excepted: tuple[str, ...] = ()
