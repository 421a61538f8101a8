"""Follows the recipe for a maintenance page in docs/howto/recipes.md, while clients keep coming."""

from pathlib import Path

import pytest

from tests.simulation.canaries import apply, edit_routes, prepare, visit
from tests.simulation.crowds import Crowd
from tests.simulation.trace import NEAREST
from tests.support.config.config_file import parse

GUIDE = Path(__file__).parents[3] / "docs/howto/recipes.md"
RECIPE = GUIDE.read_text().split("## A maintenance page\n")[1]
ROUTES = parse(RECIPE.split("```yaml\n")[1].split("```")[0])["balancer"]["routes"]


def assert_nobody_moves_or_is_paged(cluster, status, duration_s):
    for _ in range(0, duration_s, 5):
        cluster.wait(5)
        assert cluster.resolve() == ["dublin"]
        assert cluster.get("dublin").status == status
    assert [alert for alert in cluster.trace.notifications if alert.level == "page"] == []


@pytest.mark.long
@pytest.mark.slow
def test_a_maintenance_page_moves_no_clients_and_pages_nobody(new_cluster):
    cluster = prepare(new_cluster)
    check = {"type": "http", "path": "/health"}
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", check=check, spillover="always")
    visit(cluster, Crowd("dublin", 3, from_s=0))
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").set("balancer/routes", ROUTES)

    assert "--accept more-errors" in apply(cluster, exit_code=1)["summary"]
    apply(cluster, "--accept", "more-errors", exit_code=0)
    assert_nobody_moves_or_is_paged(cluster, 503, 90)
    assert cluster.problems() == set()

    cluster.output("alerts", "silence", "--for", "1h", "--reason", "maintenance")
    servers = [*cluster.servers]
    cluster.kill(*servers)
    assert_nobody_moves_or_is_paged(cluster, 503, 40)
    assert b"Down for maintenance" in cluster.get("dublin").body
    assert cluster.problems()
    cluster.start(*servers)
    cluster.until(lambda: not cluster.problems(), within_s=120, poll_s=5)
    cluster.output("alerts", "unsilence")

    edit_routes(cluster, {})
    apply(cluster, exit_code=0)
    assert_nobody_moves_or_is_paged(cluster, 200, 10)
