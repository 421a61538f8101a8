"""The endpoint `GET /scaling` of the admin API."""

from gslb.admin.handlers import Operations
from gslb.control.balancing.autoscaling.responses import ScalingOverview
from gslb.control.balancing.servers.api import no_servers
from gslb.runtime.component import Component
lazy from gslb.control.balancing.autoscaling.component import Autoscaler


class ScalingApi(Component):
    """Serves the autoscaling state of a region node. An edge responds with 404."""

    def __init__(self, scaler: Autoscaler | None) -> None:
        self._scaler = scaler

    def add_routes(self, api: Operations) -> None:
        api.get("/scaling", "The autoscaled pools, and recent scaling events", self._list)

    def _list(self) -> ScalingOverview:
        if self._scaler is None:
            raise no_servers()
        return self._scaler.overview()
