"""The plan of a change with more effects than it can list."""

from gslb.control.rollout.reload_api import CHANGES_MAX
from tests.simulation.bundles import apply_command, use_bundles
from tests.simulation.helpers import configure, start


def test_a_plan_says_how_many_changes_it_leaves_out(new_cluster):
    cluster = new_cluster(edge_count=1, region_count=1, servers_per_region=1)
    configure(cluster)
    records = [
        {"name": f"host-{number}", "type": "A", "data": "192.0.2.1"}
        for number in range(CHANGES_MAX + 7)
    ]
    cluster.file("gslb.yaml").update("zones/example.com", records=records)
    use_bundles(cluster)
    start(cluster)

    cluster.file("gslb.yaml").update("zones/example.com", records=[])
    output = cluster.output(*apply_command(cluster, "--dry-run", "--accept", "no-answer"))
    assert output.count("no longer answered") == 1
    assert f"host-10.example.com and {CHANGES_MAX + 4} more: no longer answered" in output
