"""The GeoIP databases of one worker, each opened again only if its file has changed."""

import logging
from collections.abc import Mapping

from gslb.errors import GeoError
from gslb.model import GeoSource, Plan, Service
from gslb.runtime.messages import NewTables
from gslb.steering.geo.database import AsnDatabase, Database
from gslb.steering.geo.locate import Locator
from gslb.steering.geo.prefix_image import unpack
from gslb.steering.geo.prefixes import ClassTable

# An open database, and the description of the file from which it was opened.
type _Opened[D] = tuple[GeoSource | None, D | None]

log = logging.getLogger("gslb.worker")


class GeoLocator:
    """Provides the Locator with which one worker finds the locations of its clients."""

    def __init__(self, title: str) -> None:
        """`title` names the worker in the log."""
        self._title = title
        self._geo: _Opened[Database] = None, None
        self._asn: _Opened[AsnDatabase] = None, None
        self._stamp = ""  # identifies the data that the locator uses
        self._tables: tuple[str, Mapping[bytes, ClassTable]] = ("", {})
        self._plan: Plan | None = None
        self._locator = Locator(None, {})

    def locator(self, plan: Plan, services: Mapping[str, Service]) -> Locator:
        """Return the Locator for these services of `plan`. It is the same for the same Plan."""
        if plan is self._plan:
            return self._locator
        self._plan = plan
        self._geo = self._open(Database, plan.geo, self._geo)
        self._asn = self._open(AsnDatabase, plan.asn, self._asn)
        geo_source, geo_database = self._geo
        asn_source, asn_database = self._asn
        is_current = geo_source == plan.geo and asn_source == plan.asn
        self._stamp = plan.geo_stamp if is_current else "an older file"
        self._locator = Locator(geo_database, services, plan.corrections, asn_database)
        self._use_tables()
        return self._locator

    def _open[D: (Database, AsnDatabase)](
        self, kind: type[D], source: GeoSource | None, previous: _Opened[D]
    ) -> _Opened[D]:
        """Open `source`, or return `previous` if that is the same or `source` can't be read."""
        if source is None:
            return None, None
        if source == previous[0]:
            return previous
        try:
            return source, kind(source.path, mapped=source.mapped)
        except GeoError as error:  # control has read the file before
            log.error("%s: %s", self._title, error)
            return previous

    def take(self, new: NewTables) -> None:
        """Receive prefix tables. Those with another stamp are kept until their Plan arrives."""
        self._tables = new.stamp, unpack(new.image.data)
        self._use_tables()

    def _use_tables(self) -> None:
        """Install the received prefix tables if they were built for the databases in use."""
        stamp, tables = self._tables
        if self._stamp == stamp:
            self._locator.install(tables)
