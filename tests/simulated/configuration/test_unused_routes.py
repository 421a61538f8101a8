"""A maintenance page in the regions' files, while the service has its own routes."""

from tests.simulation.bundles import config_directory, use_bundles
from tests.simulation.helpers import configure, start

PAGE = [
    {"match": {"path": "/health"}, "pool": "web"},
    {"match": {}, "respond": {"status": 503, "body": "maintenance"}},
]
TO_WEB = [{"match": {}, "pool": "web"}]


def test_an_apply_stops_at_new_routes_that_no_service_would_get(new_cluster):
    cluster = new_cluster()
    configure(cluster, http={"routes": TO_WEB}, frontdoor={"mode": "proxy"})
    cluster.file("gslb.yaml").add("reload", {"canary": "0s"})
    use_bundles(cluster)
    start(cluster)
    directory = str(config_directory(cluster))

    cluster.file("dublin.yaml").set("balancer/routes", PAGE)
    refused = cluster.gslb("apply", directory, "--yes", "--accept", "more-errors")
    assert refused.exit_code == 2, refused.output
    assert "unused-routes/dublin" in refused.output

    cluster.output("apply", directory, "--yes", "--accept", "unused-routes")
    # This brings the earlier routes back, and must not ask.
    cluster.output("rollback", "--yes", "--config", directory)
