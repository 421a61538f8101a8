"""The fields of `GET /status` that describe a node's Plan."""

from dataclasses import dataclass
from typing import Annotated

from gslb.model.keys import doc


@dataclass(frozen=True, slots=True)
class PlanStatus:
    """The compiled configuration in `GET /status`."""

    plan_generation: Annotated[
        int, doc("increases with each change of configuration or servers")
    ] = 0
    geo_problem: Annotated[str, doc("why a GeoIP database can't be used; otherwise empty")] = ""
