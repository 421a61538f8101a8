"""A preview says what its change then does, in the same words for the dashboard and the commands."""

import shlex

import pytest

from gslb.admin import client
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import configure, start
from tests.simulation.trace import NEAREST

API = "api.example.com"
WEB_1 = "dublin/web/dublin-web-1"


def change(cluster, on="edge-1", **body):
    return cluster.api("/overrides", on=on, method="POST", body=body)


def preview(cluster, **body):
    return cluster.api("/overrides", method="POST", body=body, dry_run="yes")


def active(cluster, on="edge-1"):
    rows = cluster.api("/overrides", on=on)["overrides"]
    return [(row["action"], row["target"], row["reason"]) for row in rows]


def events(cluster):
    return [one for one in cluster.api("/events")["events"] if one["kind"] == "override"]


def serve(new_cluster, services, *crowds, servers=1):
    cluster = new_cluster(edge_count=1, servers_per_region=servers)
    locate_crowds(cluster)
    regions = {"regions": cluster.topology.regions}
    cluster.file("gslb.yaml").set(
        "services", {name: regions | own for name, own in services.items()}
    )
    start(cluster)
    start_crowds(cluster, *crowds)
    cluster.wait(30 if crowds else 0)
    return cluster


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(edge_count=1, servers_per_region=2)
    configure(cluster)
    start(cluster)
    cluster.wait(10)
    return cluster


@pytest.mark.parametrize("spillover", ["always", "outage"])
def test_the_preview_of_a_server_says_how_many_clients_then_move(new_cluster, spillover):
    crowd = Crowd("dublin", 6, from_s=0, networks=60)
    cluster = serve(new_cluster, {NEAREST: {"spillover": spillover}}, crowd, servers=3)
    gone = 0.0
    for server in cluster.topology.servers_of("dublin"):
        target = f"dublin/web/{server}"
        answer = preview(cluster, target=target, action="drain")
        gone += answer["moved_share"] or 0.0
        assert ("move to virginia" in answer["summary"]) == bool(answer["moved_share"])
        change(cluster, target=target, action="drain")
        cluster.wait(5)
        places = cluster.api("/clients")["locations"]
        moved = sum(place["share"] * place["current"].get("virginia", 0) for place in places)
        assert moved == pytest.approx(gone, abs=0.01)
    assert gone == pytest.approx(1)
    assert "move to dublin" in preview(cluster, target=target, action="auto")["summary"]


def test_a_preview_weights_services_by_their_requests(new_cluster):
    standby = {"regions": ["virginia", "dublin"], "steering": ["failover"], "failback": "immediate"}
    services = {NEAREST: {}, API: {}, "a.example.com": standby, "b.example.com": standby}
    crowds = Crowd("dublin", 6, from_s=0), Crowd("dublin", 2, from_s=0, service=API)
    cluster = serve(new_cluster, services, *crowds)
    answer = preview(cluster, target="dublin", action="drain")
    assert answer["summary"] == "100 % of all clients move to virginia."
    assert "each weighted by its requests" in answer["basis"]

    share = preview(cluster, target=f"{API}@dublin", action="drain")["moved_share"]
    assert share == pytest.approx(0.25, abs=0.12)
    idle = preview(cluster, target="b.example.com@virginia", action="drain")
    assert idle["summary"] == "Less than 1 % of all clients move to dublin."


def test_a_drain_names_the_services_that_have_no_other_region(new_cluster):
    cluster = serve(new_cluster, {NEAREST: {}, API: {"regions": ["dublin"]}})
    assert preview(cluster, target="virginia", action="drain")["staying_services"] == []
    text = f"The clients of {API} stay, because there is no other region."
    assert text in cluster.output("drain", "dublin", "--dry-run")
    assert text in cluster.output("drain", "dublin")


def test_a_command_prints_the_words_of_its_preview_and_makes_that_change(cluster):
    change(cluster, target="dublin", action="up", reason="a test", author="ada")
    answer = preview(cluster, target="dublin", action="drain")
    assert answer["summary"].startswith("≈ ")
    assert "built-in sample" in answer["basis"] and "weighted equally" in answer["basis"]
    texts = [effect["text"] for effect in answer["effects"]]
    assert any(
        text.startswith('This replaces the override `up dublin` ("a test"') for text in texts
    )
    output = cluster.output("drain", "dublin", "--dry-run")
    assert output.split() == " ".join([answer["summary"], *texts, answer["basis"]]).split()
    change(cluster, target="dublin", action="auto")

    reason = "it's $HOME; 50 %"
    for body, expected in (
        ({"action": "weight", "percent": 12.5}, [("weight:12.5", "dub*", "")]),
        ({"action": "weight"}, []),
        ({"action": "down"}, [("down", "dub*", "")]),
        ({"action": "auto"}, []),
        ({"action": "drain", "for": "90m", "reason": reason}, [("drain", "dub*", reason)]),
    ):
        command = preview(cluster, target="dub*", **body)["command"]
        assert "'dub*'" in command
        cluster.output(*shlex.split(command)[1:])
        assert active(cluster) == expected
    assert cluster.api("/overrides")["overrides"][0]["ends_in_s"] == pytest.approx(5400, abs=5)
    assert preview(cluster, target="virginia", action="drain")["command"] == "", "it is refused"


def test_undo_restores_the_override_with_its_author_and_its_expiry_at_all_nodes(cluster):
    change(cluster, target=WEB_1, action="drain", reason="disk", author="ada", **{"for": "1h"})
    second = change(cluster, target=WEB_1, action="up", author="bob")
    cluster.wait(7)
    change(cluster, target=WEB_1, action="auto", undo=second["change_id"], author="eve")
    cluster.wait(3)
    [restored] = cluster.api("/overrides", on="dublin")["overrides"]
    assert (restored["action"], restored["reason"]) == ("drain", "disk")
    assert restored["author"].endswith("ada")
    assert restored["ends_in_s"] == pytest.approx(3600 - 10, abs=3)
    assert max(events(cluster), key=lambda one: one["at"])["author"].endswith("eve")


def test_undo_is_refused_after_a_later_change_or_by_a_safety_rule(cluster):
    first = change(cluster, target=WEB_1, action="drain")
    cluster.wait(3)
    change(cluster, on="dublin", target=WEB_1, action="down", reason="later")
    cluster.wait(3)
    for change_id, message in ((first["change_id"], "has changed since"), ("1-1", "remember")):
        with pytest.raises(client.NodeRefused, match=message):
            change(cluster, target=WEB_1, action="auto", undo=change_id)
    assert active(cluster) == [("down", WEB_1, "later")]

    change(cluster, target="dublin", action="drain")
    forced = change(cluster, target="dublin", action="up")
    change(cluster, target="virginia", action="drain")
    with pytest.raises(client.NodeRefused, match="no region left"):
        change(cluster, target="dublin", action="auto", undo=forced["change_id"])


@pytest.mark.long
@pytest.mark.parametrize("action", ["drain", "up"])
def test_undo_does_not_end_a_hold_for_manual_failback(new_cluster, action):
    service = {"steering": ["failover"], "failback": "manual", "failover_delay": "5s"}
    cluster = serve(new_cluster, {NEAREST: service}, Crowd("dublin", 2, from_s=0, write_share=0.5))
    cluster.kill("dublin")
    cluster.wait(60)
    cluster.start("dublin")
    cluster.wait(30)
    held = active(cluster)
    assert held
    for target in ("dublin", f"{NEAREST}@dublin"):
        change_id = change(cluster, target=target, action=action)["change_id"]
        change(cluster, target=target, action="auto", undo=change_id)
    cluster.wait(10)
    assert active(cluster) == active(cluster, "dublin") == held
    assert cluster.resolve() == ["virginia"]


def test_ending_an_override_that_does_not_exist_succeeds_and_is_not_recorded(cluster):
    change(cluster, target=WEB_1, action="weight", percent=50)
    answer = preview(cluster, target=WEB_1, action="auto")
    assert (answer["summary"], answer["command"]) == (
        f"{WEB_1} has no drain or force override.",
        "",
    )
    cluster.output("undrain", WEB_1)
    cluster.output("override", "weight", "dublin", "auto")
    cluster.wait(3)
    assert [one["state"] for one in events(cluster)] == ["weight:50"]


def test_an_isolated_edge_records_a_removal_because_it_may_end_an_override_of_others(cluster):
    with cluster.partition("edge-1"):
        cluster.wait(15)
        change(cluster, on="virginia", target="dublin", action="drain")
        cluster.wait(1)
        change(cluster, target="dublin", action="auto")
    cluster.until(lambda: not active(cluster, "virginia"), 30, poll_s=1)
    assert "auto" in [one["state"] for one in events(cluster)]
