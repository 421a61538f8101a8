"""A receiver that fails for a while gets what it has missed soon after its return, and once."""

import pytest

from tests.simulation.cluster import address
from tests.simulation.helpers import alert_at_once, start

PATH = "/page"


@pytest.mark.long
def test_a_page_and_its_end_arrive_once_and_soon_after_short_faults(new_cluster):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    receiver = {"webhook": f"http://{address('virginia-web-1')}{PATH}", "level": "page"}
    cluster.file("gslb.yaml").update("alerts", receivers={"pager": receiver})
    alert_at_once(cluster, "region_down")
    pager, statuses = cluster.servers["virginia-web-1"], []

    def on_request(head, _peer):
        if PATH in head.split()[1]:
            statuses.append(pager.statuses[PATH])

    pager.on_request = on_request
    start(cluster)
    for change in (cluster.kill, cluster.start):
        statuses.clear()
        pager.statuses[PATH] = 503
        change("dublin-web-1")
        cluster.until(lambda: statuses, within_s=120, poll_s=1)
        cluster.wait(20)
        pager.statuses[PATH] = 200
        cluster.wait(30)
        assert statuses.count(200) == 1
