"""The prefix tables of an edge, which map client prefixes to their class and scope.

They are rebuilt for each Plan with new chains of policies. That takes seconds of CPU time, so they
are saved for the next start: in `$CACHE_DIRECTORY`, which systemd sets, or else in the state
directory.
"""

import asyncio
import logging
from collections.abc import Mapping
from functools import partial
from hashlib import blake2b
from pathlib import Path

from gslb import __version__
from gslb.common.tasks import keep_running
from gslb.control.plans import prefix_table_builder
from gslb.control.plans.component import Plans
from gslb.errors import NodeError
from gslb.model import Plan, SharedBytes
from gslb.runtime.component import Component
from gslb.runtime.messages import NewTables
from gslb.runtime.publisher import Publisher
from gslb.steering import cables
from gslb.steering.geo.locate import chain_key
from gslb.steering.geo.prefix_image import unpack
from gslb.steering.geo.prefixes import ClassTable
from gslb.steering.policy import POLICIES
from gslb.store.image_files import ImageFiles

FILES_MAX = 4  # sets of tables that are cached on disk

log = logging.getLogger("gslb.control")


class PrefixTables(Component):
    """Builds the prefix tables for each new Plan of an edge, and sends them to the workers."""

    def __init__(self, plans: Plans, publisher: Publisher, folder: Path) -> None:
        self._plans = plans
        self._publisher = publisher
        self._cache = ImageFiles(folder, "tables", FILES_MAX)
        self._build_task: asyncio.Task[None] | None = None
        # The GeoIP stamp of the Plan for which tables were last built, and those tables.
        self._last_built: tuple[str, Mapping[bytes, ClassTable]] = ("", {})

    def configure(self, plan: Plan) -> None:
        """Build the tables of `plan` in the background, and cancel an unfinished build."""
        if self._build_task is not None:
            self._build_task.cancel()
        if self._plans.locator.complete:
            return
        stamp, tables = self._last_built
        if stamp == plan.geo_stamp and _chain_keys(plan) <= tables.keys():
            self._plans.locator.install(tables)  # the workers have them already
            return
        self._build_task = keep_running("the GeoIP lookup tables", partial(self._build, plan))

    async def _build(self, plan: Plan) -> None:
        """Load the tables of `plan` from the cache or build them, and then publish them."""
        key = cache_key(plan)
        image = await asyncio.to_thread(self._cache.load, key)
        if image is None:
            try:
                image = SharedBytes(await prefix_table_builder.build(plan))
            except NodeError as error:
                log.error("%s; the networks of the GeoIP database are used instead", error)
                return
            await asyncio.to_thread(self._cache.save, key, image)
        tables = unpack(image.data)
        self._last_built = (plan.geo_stamp, tables)
        self._plans.locator.install(tables)  # for `explain`
        self._publisher.renew(NewTables(plan.geo_stamp, image))
        log.info("the GeoIP lookup tables are ready")


def cache_key(plan: Plan) -> str:
    """Return a digest of all that the tables depend on, including the code of the policies."""
    versions = __version__, sorted(POLICIES.versions.items())
    inputs = repr((versions, cables.model_text(), plan.geo_stamp, sorted(_chain_keys(plan))))
    return blake2b(inputs.encode(), digest_size=12).hexdigest()


def _chain_keys(plan: Plan) -> set[bytes]:
    return {chain_key(service) for service in plan.services.values()}
