"""The users of a password file are credentials (rule 22), and their hashes stay on the host."""

import pytest

from gslb.control.cluster.nodes import differences
from tests.simulation.bundles import apply, apply_command, rollback_command, with_bundles
from tests.simulation.helpers import start
from tests.support.proxy.passwords import sha1_line

ADA, BOB, EVE = (sha1_line(name, name) for name in ("ada", "bob", "eve"))


def ask_for_passwords(cluster, file, region="dublin"):
    route = {
        "match": {"path": ["/admin", "/admin/*"]},
        "pool": "web",
        "auth": {"basic": {"file": file}},
    }
    cluster.file(f"{region}.yaml").update("balancer", routes=[route, {"match": {}, "pool": "web"}])


@pytest.mark.rule(22)
def test_a_revision_adds_a_user_only_if_the_operator_names_it(new_cluster):
    cluster = with_bundles(new_cluster)
    start(cluster)
    host = cluster.nodes["dublin-a"].config_directory  # no other host gets the files
    ask_for_passwords(cluster, "old")
    assert "--accept lockout/users/old" in cluster.output(*apply_command(cluster), exit_code=1)

    (host / "old").write_bytes(ADA + EVE)
    output = cluster.output(*apply_command(cluster, "--accept", "trust/user"), exit_code=1)
    assert "trust/user/ada,trust/user/eve" in output
    assert "{SHA}" not in output
    apply(cluster, "--accept", "trust/user/ada,trust/user/eve")

    # Nobody has to name a user who was added on the host, or those that two files share.
    (host / "old").write_bytes(ADA + BOB + EVE)
    (host / "new").write_bytes(ADA + BOB)
    ask_for_passwords(cluster, "new")
    apply(cluster, "--accept", "weaker-access")

    rollback = rollback_command(cluster, "--accept", "weaker-access")
    assert "--accept trust/user/eve,weaker-access\n" in cluster.output(*rollback, exit_code=1)
    cluster.output(*rollback, "--accept", "trust/user/eve")


def test_a_host_that_keeps_an_old_file_is_reported(new_cluster, monkeypatch):
    monkeypatch.setattr(differences, "PASSWORDS_S", 15)
    cluster = new_cluster(region_count=3, servers_per_region=1)
    cluster.file("htpasswd").path.write_bytes(ADA + BOB)
    cluster.file("own").path.write_bytes(EVE)
    for region, name in zip(cluster.topology.regions, ("htpasswd", "htpasswd", "own"), strict=True):
        ask_for_passwords(cluster, name, region)
    start(cluster)

    def write(node, lines):
        (cluster.nodes[node].config_directory / "htpasswd").write_bytes(lines)
        cluster.wait(14)

    def reported():
        return [one.text for one in cluster.status().problems if one.rule == "node_differs"]

    write("dublin-a", BOB)
    assert not reported()
    [text] = cluster.until(reported, within_s=20, poll_s=1)
    assert "password file htpasswd differs between dublin/a | virginia/a" in text

    write("virginia-a", b"# Ada has left\n" + BOB)
    assert not reported()
